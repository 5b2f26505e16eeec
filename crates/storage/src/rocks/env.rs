//! RocksDB's environment with encryption, and a call that its Rust crate lacks. This is the crate's only unsafe code:
//! `env.cc` calls back with the pointers given to it here, to get a file's key, encrypt or decrypt, free a file's key
//! or the store key, and block or unblock key rotation.
//!
//! Each pointer comes from `Box::into_raw`, and goes back once: RocksDB frees a file's key with the
//! file, and the store key with the environment. Both are only read in between, so any thread may use them.

#![expect(unsafe_code, reason = "RocksDB takes an environment only as a C++ object")]

use super::stream_file::{KEY_PAGE_BYTES, fill_key_page, unwrap_stream_key};
use encryption::StoreKey;
use encryption::header::RotationGuard;
use keyring::StreamKey;
use rocksdb::{AsRawPtr as _, DB};
use std::ffi::{CStr, c_void};
use std::io;
use std::ptr::null_mut;
use std::slice::{from_raw_parts, from_raw_parts_mut};

/// Mirrors `holdfast_functions` in `env.cc`.
#[repr(C)]
struct EnvCallbacks {
    store_key: *mut StoreKey,
    page_bytes: usize,
    begin: unsafe extern "C" fn(*const StoreKey, *mut u8) -> *mut StreamKey,
    open: unsafe extern "C" fn(*const StoreKey, *const u8, usize, *mut *mut StreamKey) -> bool,
    apply: unsafe extern "C" fn(*const StreamKey, u64, *mut u8, usize),
    end: unsafe extern "C" fn(*mut StreamKey),
    release: unsafe extern "C" fn(*mut StoreKey),
    hold: unsafe extern "C" fn(*const StoreKey) -> *mut RotationGuard<'static>,
    resume: unsafe extern "C" fn(*mut RotationGuard<'static>),
}

#[expect(improper_ctypes, reason = "the C++ side hands keys back and never looks into them")]
unsafe extern "C" {
    fn holdfast_encrypted_env(callbacks: *const EnvCallbacks) -> *mut c_void;
}

/// Returns an environment that encrypts each new file under a key of its own, and reads files without encryption too.
pub(super) fn encrypted_env(store_key: &StoreKey) -> rocksdb::Env {
    let store_key = Box::into_raw(Box::new(store_key.clone()));
    let callbacks = EnvCallbacks {
        store_key,
        page_bytes: KEY_PAGE_BYTES,
        begin: create_file_key,
        open: open_file_key,
        apply,
        end: free_file_key,
        release: free_store_key,
        hold: block_rotation,
        resume: unblock_rotation,
    };
    // SAFETY: the C++ side copies the functions, and returns an owned `rocksdb_env_t`, which `Env` frees.
    unsafe { rocksdb::Env::from_raw(holdfast_encrypted_env(&callbacks).cast()) }
}

unsafe extern "C" fn create_file_key(store_key: *const StoreKey, page: *mut u8) -> *mut StreamKey {
    // SAFETY: the store key lives as long as the environment, and the page has the size that was given with it.
    let (store_key, page) = unsafe { (&*store_key, from_raw_parts_mut(page, KEY_PAGE_BYTES)) };
    Box::into_raw(Box::new(fill_key_page(store_key, page)))
}

unsafe extern "C" fn open_file_key(
    store_key: *const StoreKey,
    prefix: *const u8,
    size: usize,
    key: *mut *mut StreamKey,
) -> bool {
    // SAFETY: as above; the bytes are a slice of RocksDB, and `key` is a local variable of the caller.
    let (store_key, prefix, key) = unsafe { (&*store_key, from_raw_parts(prefix, size), &mut *key) };
    let Ok(file_key) = unwrap_stream_key(store_key, prefix) else { return false };
    *key = file_key.map_or(null_mut(), |file_key| Box::into_raw(Box::new(file_key)));
    true
}

unsafe extern "C" fn apply(key: *const StreamKey, offset: u64, data: *mut u8, size: usize) {
    if size > 0 {
        // SAFETY: the key lives as long as its file, and RocksDB lends the bytes for this call alone.
        let (key, bytes) = unsafe { (&*key, from_raw_parts_mut(data, size)) };
        key.apply(offset, bytes);
    }
}

unsafe extern "C" fn free_file_key(key: *mut StreamKey) {
    // SAFETY: it came from `Box::into_raw`, and its file is being closed.
    drop(unsafe { Box::from_raw(key) });
}

unsafe extern "C" fn free_store_key(store_key: *mut StoreKey) {
    // SAFETY: it came from `Box::into_raw`, and its environment is being freed.
    drop(unsafe { Box::from_raw(store_key) });
}

unsafe extern "C" fn block_rotation(store_key: *const StoreKey) -> *mut RotationGuard<'static> {
    // SAFETY: the guard is dropped within the environment's call that takes it, so before the store key is freed.
    Box::into_raw(Box::new(unsafe { &*store_key }.block_rotation()))
}

unsafe extern "C" fn unblock_rotation(hold: *mut RotationGuard<'static>) {
    // SAFETY: it came from `Box::into_raw`, on this thread.
    drop(unsafe { Box::from_raw(hold) });
}

/// Changes an option of an open database.
pub(super) fn set_option(db: &DB, name: &CStr, value: &CStr) -> io::Result<()> {
    let mut error = null_mut();
    // SAFETY: the database is borrowed, and RocksDB copies the one name and value. An error is a string that we own.
    unsafe {
        librocksdb_sys::rocksdb_set_db_options(db.as_raw_ptr(), 1, &name.as_ptr(), &value.as_ptr(), &raw mut error);
        if error.is_null() {
            return Ok(());
        }
        let reason = CStr::from_ptr(error).to_string_lossy().into_owned();
        librocksdb_sys::rocksdb_free(error.cast());
        Err(io::Error::other(reason))
    }
}
