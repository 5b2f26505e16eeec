// An environment for RocksDB that encrypts every file it writes. `env.rs` has the functions that know keys and format.
//
// An encrypted file begins with a page that has its key in wrapped form; any other file is read as it is. RocksDB's own
// NewEncryptedEnv expects that page in every file, so it could not open a folder that was written without encryption.

#include <fcntl.h>
#include <unistd.h>

#include <cstdint>
#include <memory>
#include <string>
#include <utility>

#include "rocksdb/env.h"
#include "rocksdb/env_encryption.h"
#include "rocksdb/file_system.h"

using namespace ROCKSDB_NAMESPACE;

extern "C" {

// Mirrors `Functions` in `env.rs`.
struct holdfast_functions {
  void* store_key;
  size_t page_bytes;
  // Fills the first page of a new file, and returns the file's key.
  void* (*begin)(const void* store_key, char* page);
  // Stores the key of a file that begins with these bytes, or null if it is not encrypted. Returns whether that worked.
  bool (*open)(const void* store_key, const char* begins, size_t size, void** key);
  // Encrypts or decrypts bytes at a place in the file.
  void (*apply)(const void* key, uint64_t offset, char* data, size_t size);
  void (*end)(void* key);
  void (*release)(void* store_key);
  // Keeps rotations of the store key waiting, until the result is given to `resume`.
  void* (*hold)(const void* store_key);
  void (*resume)(void* hold);
};

// As in RocksDB's `c.cc`, which frees it. The version of RocksDB is fixed in the root manifest.
struct rocksdb_env_t {
  Env* rep;
  bool is_default;
};

}

namespace {

class Stream final : public BlockAccessCipherStream {
 public:
  Stream(const holdfast_functions& functions, void* key) : functions_(functions), key_(key) {}
  ~Stream() override { functions_.end(key_); }
  size_t BlockSize() override { return 1; }
  Status Encrypt(uint64_t offset, char* data, size_t size) override {
    functions_.apply(key_, offset, data, size);
    return Status::OK();
  }
  Status Decrypt(uint64_t offset, char* data, size_t size) override { return Encrypt(offset, data, size); }

 protected:
  // RocksDB calls these from the two functions above only.
  void AllocateScratch(std::string&) override {}
  Status EncryptBlock(uint64_t, char*, char*) override { return Status::NotSupported(); }
  Status DecryptBlock(uint64_t, char*, char*) override { return Status::NotSupported(); }

 private:
  const holdfast_functions functions_;
  void* const key_;
};

// A write-ahead log with zeros ahead of its end. Overwriting them changes nothing in the file system's own records, so a
// sync takes about half of the time. `wal.rs` removes them after a crash.
class PrefilledFile final : public FSWritableFileOwnerWrapper {
 public:
  // The file must not be open for appending only.
  PrefilledFile(std::unique_ptr<FSWritableFile>&& file, const std::string& name)
      : FSWritableFileOwnerWrapper(std::move(file)), descriptor_(open(name.c_str(), O_WRONLY | O_CLOEXEC)) {}
  ~PrefilledFile() override {
    if (descriptor_ >= 0) close(descriptor_);
  }

  using FSWritableFileOwnerWrapper::Append;
  IOStatus Append(const Slice& data, const IOOptions& options, IODebugContext* debug) override {
    IOStatus status = target()->Append(data, options, debug);
    // Large writes would gain little, and be written twice.
    if (status.ok() && data.size() <= sizeof(kZeros)) Fill(target()->GetFileSize(options, debug));
    return status;
  }

  IOStatus Close(const IOOptions& options, IODebugContext* debug) override {
    // Zeros that stay do no harm.
    [[maybe_unused]] const int cut = ftruncate(descriptor_, target()->GetFileSize(options, debug));
    return target()->Close(options, debug);
  }

 private:
  static constexpr char kZeros[16 << 10] = {};
  static constexpr uint64_t kAheadBytes = 256 << 10;

  // Failures are left to the next append, which needs no zeros and reports a full disk itself.
  void Fill(uint64_t end) {
    if (end < filled_) return;
    for (filled_ = end; filled_ < end + kAheadBytes;) {
      const ssize_t written = pwrite(descriptor_, kZeros, sizeof(kZeros) - filled_ % sizeof(kZeros), filled_);
      if (written <= 0) return;
      filled_ += written;
    }
  }

  const int descriptor_;
  uint64_t filled_ = 0;
};

class EncryptedFiles final : public FileSystemWrapper {
 public:
  explicit EncryptedFiles(const holdfast_functions& functions)
      : FileSystemWrapper(FileSystem::Default()), functions_(functions) {}
  ~EncryptedFiles() override { functions_.release(functions_.store_key); }
  const char* Name() const override { return "HoldfastEncryptedFiles"; }

  IOStatus NewSequentialFile(const std::string& name, const FileOptions& options,
                             std::unique_ptr<FSSequentialFile>* result, IODebugContext* debug) override {
    std::unique_ptr<Stream> stream;
    IOStatus status = Open(name, options, &stream, debug);
    if (status.ok()) status = target()->NewSequentialFile(name, options, result, debug);
    if (!status.ok() || !stream) return status;
    status = (*result)->Skip(functions_.page_bytes);
    if (status.ok()) {
      result->reset(new EncryptedSequentialFile(std::move(*result), std::move(stream), functions_.page_bytes));
    }
    return status;
  }

  IOStatus NewRandomAccessFile(const std::string& name, const FileOptions& options,
                               std::unique_ptr<FSRandomAccessFile>* result, IODebugContext* debug) override {
    std::unique_ptr<Stream> stream;
    IOStatus status = Open(name, options, &stream, debug);
    if (status.ok()) status = target()->NewRandomAccessFile(name, options, result, debug);
    if (status.ok() && stream) {
      result->reset(new EncryptedRandomAccessFile(std::move(*result), std::move(stream), functions_.page_bytes));
    }
    return status;
  }

  IOStatus NewWritableFile(const std::string& name, const FileOptions& options,
                           std::unique_ptr<FSWritableFile>* result, IODebugContext* debug) override {
    IOStatus status = target()->NewWritableFile(name, options, result, debug);
    return status.ok() ? Begin(name, options, /*is_new=*/true, result, debug) : status;
  }

  IOStatus ReopenWritableFile(const std::string& name, const FileOptions& options,
                              std::unique_ptr<FSWritableFile>* result, IODebugContext* debug) override {
    IOStatus status = target()->ReopenWritableFile(name, options, result, debug);
    if (!status.ok()) return status;
    if ((*result)->GetFileSize(options.io_options, debug) == 0) {
      return Begin(name, options, /*is_new=*/false, result, debug);
    }
    std::unique_ptr<Stream> stream;
    status = Open(name, options, &stream, debug);
    if (status.ok() && stream) {
      result->reset(new EncryptedWritableFile(std::move(*result), std::move(stream), functions_.page_bytes));
    }
    return status;
  }

  // Overwriting would use a key twice. The options that need these two are off.
  IOStatus ReuseWritableFile(const std::string&, const std::string&, const FileOptions&,
                             std::unique_ptr<FSWritableFile>*, IODebugContext*) override {
    return IOStatus::NotSupported("encrypted files are not written twice");
  }
  IOStatus NewRandomRWFile(const std::string&, const FileOptions&, std::unique_ptr<FSRandomRWFile>*,
                           IODebugContext*) override {
    return IOStatus::NotSupported("encrypted files are not written twice");
  }

  IOStatus GetFileSize(const std::string& name, const IOOptions& options, uint64_t* size,
                       IODebugContext* debug) override {
    IOStatus status = target()->GetFileSize(name, options, size, debug);
    if (!status.ok() || *size < functions_.page_bytes) return status;
    std::unique_ptr<Stream> stream;
    status = Open(name, FileOptions(), &stream, debug);
    if (stream) *size -= functions_.page_bytes;
    return status;
  }

  // The general one asks for the size of each file.
  IOStatus GetChildrenFileAttributes(const std::string& folder, const IOOptions& options,
                                     std::vector<FileAttributes>* result, IODebugContext* debug) override {
    return FileSystem::GetChildrenFileAttributes(folder, options, result, debug);
  }

  IOStatus Truncate(const std::string& name, size_t size, const IOOptions& options, IODebugContext* debug) override {
    std::unique_ptr<Stream> stream;
    IOStatus status = Open(name, FileOptions(), &stream, debug);
    return status.ok() ? target()->Truncate(name, size + (stream ? functions_.page_bytes : 0), options, debug) : status;
  }

  IOStatus RenameFile(const std::string& from, const std::string& to, const IOOptions& options,
                      IODebugContext* debug) override {
    const auto hold = Hold();
    return target()->RenameFile(from, to, options, debug);
  }

  IOStatus LinkFile(const std::string& from, const std::string& to, const IOOptions& options,
                    IODebugContext* debug) override {
    const auto hold = Hold();
    return target()->LinkFile(from, to, options, debug);
  }

 private:
  std::unique_ptr<void, void (*)(void*)> Hold() { return {functions_.hold(functions_.store_key), functions_.resume}; }

  // Reads the key of a file, if it has one.
  IOStatus Open(const std::string& name, const FileOptions& options, std::unique_ptr<Stream>* stream,
                IODebugContext* debug) {
    const auto hold = Hold();
    std::unique_ptr<FSRandomAccessFile> file;
    IOStatus status = target()->NewRandomAccessFile(name, options, &file, debug);
    if (!status.ok()) return status;
    std::string page(functions_.page_bytes, '\0');
    Slice begins;
    status = file->Read(0, page.size(), options.io_options, &begins, page.data(), debug);
    if (!status.ok()) return status;
    void* key = nullptr;
    if (!functions_.open(functions_.store_key, begins.data(), begins.size(), &key)) {
      return IOStatus::Corruption(name, "is encrypted under another store key, or its first page is damaged");
    }
    if (key != nullptr) stream->reset(new Stream(functions_, key));
    return status;
  }

  // Gives an empty file its key.
  IOStatus Begin(const std::string& name, const FileOptions& options, bool is_new,
                 std::unique_ptr<FSWritableFile>* result, IODebugContext* debug) {
    std::string page(functions_.page_bytes, '\0');
    auto hold = Hold();
    std::unique_ptr<Stream> stream(new Stream(functions_, functions_.begin(functions_.store_key, page.data())));
    IOStatus status = (*result)->Append(page, options.io_options, debug);
    hold.reset();
    // After a crash in the first write to a log, `wal.rs` must be able to read what there is of it.
    const bool is_log = name.size() > 4 && name.compare(name.size() - 4, 4, ".log") == 0;
    if (status.ok() && is_log) status = (*result)->Sync(options.io_options, debug);
    if (status.ok() && is_log && is_new) result->reset(new PrefilledFile(std::move(*result), name));
    if (status.ok()) {
      result->reset(new EncryptedWritableFile(std::move(*result), std::move(stream), functions_.page_bytes));
    }
    return status;
  }

  const holdfast_functions functions_;
};

}  // namespace

// Returns an environment that the caller owns, and that takes over the store key.
extern "C" rocksdb_env_t* holdfast_encrypted_env(const holdfast_functions* functions) {
  std::unique_ptr<Env> env = NewCompositeEnv(std::make_shared<EncryptedFiles>(*functions));
  return new rocksdb_env_t{env.release(), false};
}
