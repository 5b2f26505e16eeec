//! A layer over an allocator that gives a thread the block which it freed last.
//!
//! mimalloc hands out all other blocks of a page before a freed one, so a request finds few of its blocks in the
//! processor's cache. See docs/decisions/0039-freed-memory-is-used-first.md.

#![expect(unsafe_code, reason = "an allocator works with raw memory")]

use mimalloc::MiMalloc;
use std::alloc::{GlobalAlloc, Layout};
use std::cell::Cell;
use std::ptr::null_mut;

/// The size of the largest block that is kept, and of all blocks of one class that a thread keeps, in bytes.
const KEPT_BYTES: usize = 8 * 1024;
/// The alignment of kept blocks, and the size of the smallest, in bytes.
const ALIGN: usize = 16;
/// The number of size classes up to [`KEPT_BYTES`].
const CLASSES: usize = 32;

/// mimalloc behind a stack of freed blocks for each thread and size.
pub struct Recycling;

/// A size class. They are those of mimalloc, so rounding up wastes nothing: steps of 16 bytes, and from 128 bytes on four
/// for each doubling.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Class {
    index: usize,
    size_bytes: usize,
}

impl Class {
    /// Returns the class of a block, or `None` if such blocks are not kept.
    #[inline]
    fn of(layout: Layout) -> Option<Self> {
        let last = layout.size().wrapping_sub(1);
        if last >= KEPT_BYTES || layout.align() > ALIGN {
            return None;
        }
        let doublings = (last | 127).ilog2() as usize - 6;
        let steps = last / (ALIGN << doublings);
        Some(Self { index: 4 * doublings + steps, size_bytes: (steps + 1) * (ALIGN << doublings) })
    }

    /// Returns the layout with which mimalloc knows the blocks of this class.
    #[inline]
    fn layout(self) -> Layout {
        // SAFETY: the alignment is a power of two, and the size at most `KEPT_BYTES`.
        unsafe { Layout::from_size_align_unchecked(self.size_bytes, ALIGN) }
    }
}

/// The freed blocks of one class. Each begins with the address of the one below it.
struct Stack {
    top: Cell<*mut u8>,
    size_bytes: Cell<usize>,
}

impl Stack {
    #[inline]
    fn pop(&self, class: Class) -> Option<*mut u8> {
        let block = Some(self.top.get()).filter(|top| !top.is_null())?;
        // SAFETY: the stack owns the block, and `push` wrote an address there.
        self.top.set(unsafe { block.cast::<*mut u8>().read() });
        self.size_bytes.set(self.size_bytes.get() - class.size_bytes);
        Some(block)
    }

    /// Takes a block if there is room.
    ///
    /// # Safety
    /// The block has the layout of this stack's class, and nobody else uses it any more.
    #[inline]
    unsafe fn push(&self, block: *mut u8, class: Class) -> bool {
        let size_bytes = self.size_bytes.get() + class.size_bytes;
        if size_bytes > KEPT_BYTES {
            return false;
        }
        // SAFETY: every class is large enough and aligned for an address.
        unsafe { block.cast::<*mut u8>().write(self.top.replace(block)) };
        self.size_bytes.set(size_bytes);
        true
    }
}

/// The stacks of a thread, by class.
struct Stacks([Stack; CLASSES]);

impl Drop for Stacks {
    fn drop(&mut self) {
        self.clear();
    }
}

impl Stacks {
    /// Gives all blocks back to mimalloc.
    fn clear(&self) {
        let sizes = (ALIGN..=KEPT_BYTES).step_by(ALIGN);
        for class in sizes.filter_map(|size| Class::of(Layout::from_size_align(size, ALIGN).ok()?)) {
            while let Some(block) = self.0[class.index].pop(class) {
                // SAFETY: the block came from mimalloc with this layout.
                unsafe { MiMalloc.dealloc(block, class.layout()) };
            }
        }
    }
}

thread_local! {
    // Rust guarantees since 1.93 that thread-local storage does not call the global allocator.
    static STACKS: Stacks =
        const { Stacks([const { Stack { top: Cell::new(null_mut()), size_bytes: Cell::new(0) } }; CLASSES]) };
}

// SAFETY: a block with a class is always one of mimalloc with the layout of that class, which satisfies all layouts in it.
// It belongs either to a caller or to one stack. While a thread ends, `try_with` fails and mimalloc is asked.
unsafe impl GlobalAlloc for Recycling {
    #[inline]
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        let class = Class::of(layout);
        let kept = class.and_then(|class| STACKS.try_with(|stacks| stacks.0[class.index].pop(class)).ok()?);
        // SAFETY: the size is not zero.
        kept.unwrap_or_else(|| unsafe { MiMalloc.alloc(class.map_or(layout, Class::layout)) })
    }

    #[inline]
    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        // SAFETY: the size is not zero.
        unsafe { MiMalloc.alloc_zeroed(Class::of(layout).map_or(layout, Class::layout)) }
    }

    #[inline]
    unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
        let class = Class::of(layout);
        // SAFETY: the caller gives up the block, and its class is the one that it was allocated in.
        let keep = |class: Class| STACKS.try_with(|stacks| unsafe { stacks.0[class.index].push(block, class) });
        if class.map(keep) != Some(Ok(true)) {
            // SAFETY: the block came from mimalloc with this layout.
            unsafe { MiMalloc.dealloc(block, class.map_or(layout, Class::layout)) };
        }
    }

    unsafe fn realloc(&self, block: *mut u8, layout: Layout, size: usize) -> *mut u8 {
        // SAFETY: the caller guarantees that the new size is valid for the alignment, and that the block has this layout.
        unsafe {
            let wanted = Layout::from_size_align_unchecked(size, layout.align());
            match (Class::of(layout), Class::of(wanted)) {
                (None, None) => MiMalloc.realloc(block, layout, size),
                (old, new) if old == new => block,
                _ => {
                    let moved = self.alloc(wanted);
                    if !moved.is_null() {
                        moved.copy_from_nonoverlapping(block, size.min(layout.size()));
                        self.dealloc(block, layout);
                    }
                    moved
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn layout(size: usize, align: usize) -> Layout {
        Layout::from_size_align(size, align).unwrap()
    }

    /// Allocates blocks of these sizes, frees them in the same order, and returns their addresses.
    fn used(sizes: impl IntoIterator<Item = usize>) -> Vec<usize> {
        // SAFETY: each block is freed once, with its own layout.
        unsafe {
            let blocks: Vec<_> = sizes.into_iter().map(|size| (Recycling.alloc(layout(size, 1)), size)).collect();
            blocks.iter().for_each(|(block, size)| Recycling.dealloc(*block, layout(*size, 1)));
            blocks.iter().map(|(block, _)| block.addr()).collect()
        }
    }

    fn kept_bytes() -> usize {
        STACKS.with(|stacks| stacks.0.iter().map(|stack| stack.size_bytes.get()).sum())
    }

    #[test]
    fn each_size_has_the_class_that_mimalloc_would_give_it() {
        let mut sizes = [None; CLASSES];
        for size in 1..=KEPT_BYTES {
            let class = Class::of(layout(size, 1)).unwrap();
            // SAFETY: the function only calculates.
            assert_eq!(class.size_bytes, unsafe { libmimalloc_sys::mi_good_size(size.max(ALIGN)) }, "{size}");
            assert_eq!(*sizes[class.index].get_or_insert(class.size_bytes), class.size_bytes);
        }
        assert_eq!([layout(KEPT_BYTES + 1, 1), layout(32, 2 * ALIGN)].map(Class::of), [None, None]);
    }

    #[test]
    fn the_block_that_was_freed_last_comes_first() {
        let before = used([100, 100]);
        assert_eq!(used([99, 99]), [before[1], before[0]]);
    }

    #[test]
    fn a_thread_keeps_a_bounded_amount_and_can_give_all_back() {
        used((1..2 * KEPT_BYTES).step_by(7));
        assert!((KEPT_BYTES..=CLASSES * KEPT_BYTES).contains(&kept_bytes()), "{}", kept_bytes());
        STACKS.with(Stacks::clear);
        assert_eq!(kept_bytes(), 0);
    }

    #[test]
    #[expect(clippy::disallowed_methods, reason = "the end of a thread is what is tested")]
    fn a_thread_can_allocate_after_its_stacks_are_gone() {
        struct Last(std::sync::mpsc::Sender<(bool, Vec<usize>)>);
        impl Drop for Last {
            fn drop(&mut self) {
                self.0.send((STACKS.try_with(|_| ()).is_err(), used([100]))).unwrap();
            }
        }
        thread_local!(static LAST: Cell<Option<Last>> = const { Cell::new(None) });
        let (sender, receiver) = std::sync::mpsc::channel();
        let work = || {
            // Thread-local values are dropped in the reverse order of their first use.
            LAST.set(Some(Last(sender)));
            used([100]);
        };
        std::thread::spawn(work).join().unwrap();
        let (are_gone, addresses) = receiver.recv().unwrap();
        assert!(are_gone && addresses[0] != 0);
    }

    /// A block that is filled with one byte.
    struct Block(*mut u8, Layout, u8);

    impl Block {
        fn holds(&self, size: usize, byte: u8) -> bool {
            // SAFETY: the block has at least this size, and was filled.
            unsafe { std::slice::from_raw_parts(self.0, size) }.iter().all(|found| *found == byte)
        }
    }

    proptest! {
        #[test]
        fn blocks_are_aligned_and_keep_their_content(
            steps in proptest::collection::vec(
                (0..4_usize, prop_oneof![1..200_usize, 1..2 * KEPT_BYTES], 0..7_u32, any::<prop::sample::Index>()),
                1..200,
            ),
        ) {
            let mut blocks: Vec<Block> = Vec::new();
            for ((step, size, align, which), byte) in steps.into_iter().zip(1..) {
                let old = (step > 1 && !blocks.is_empty()).then(|| blocks.swap_remove(which.index(blocks.len())));
                let wanted = layout(size, old.as_ref().map_or(1 << align, |old| old.1.align()));
                // SAFETY: each block is used with its own layout, and freed once.
                let (address, (known, content)) = unsafe {
                    match old {
                        None if step == 0 => (Recycling.alloc_zeroed(wanted), (size, 0)),
                        None => (Recycling.alloc(wanted), (0, 0)),
                        Some(old) if step == 2 => (Recycling.realloc(old.0, old.1, size), (size.min(old.1.size()), old.2)),
                        Some(old) => {
                            Recycling.dealloc(old.0, old.1);
                            continue;
                        }
                    }
                };
                let block = Block(address, wanted, byte);
                prop_assert!(address.addr().is_multiple_of(wanted.align()) && block.holds(known, content));
                // SAFETY: the block is one of mimalloc, and has this size.
                unsafe {
                    prop_assert!(libmimalloc_sys::mi_usable_size(address.cast()) >= size);
                    address.write_bytes(byte, size);
                }
                blocks.push(block);
            }
            for block in blocks {
                prop_assert!(block.holds(block.1.size(), block.2));
                // SAFETY: as above.
                unsafe { Recycling.dealloc(block.0, block.1) };
            }
        }
    }
}
