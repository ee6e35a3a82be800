// Connects RocksDB's encrypted file system to the callbacks of encrypted_env.rs. RocksDB's C API has no call for that.

#include <memory>

#include "rocksdb/env_encryption.h"
#include "rocksdb/version.h"

// The type is private to RocksDB's db/c.cc, so its fields are repeated here.
static_assert(ROCKSDB_MAJOR == 11 && ROCKSDB_MINOR == 8, "compare rocksdb_env_t with db/c.cc of the new version");
struct rocksdb_env_t {
  rocksdb::Env* rep;
  bool is_default;
};

// The same as `Outcome` in encrypted_env.rs.
enum class Outcome : int { kDone = 0, kDamaged = 1, kFailed = 2 };

// The same as `Callbacks` in encrypted_env.rs.
struct Callbacks {
  void* keys;
  size_t header_bytes;
  Outcome (*write_header)(const void* keys, char* header, size_t length);
  Outcome (*new_cipher)(const void* keys, const char* header, size_t length, void** cipher);
  void (*apply_cipher)(const void* cipher, uint64_t offset, char* data, size_t length);
  void (*drop_cipher)(void* cipher);
  void (*drop_keys)(void* keys);
};

namespace {

using rocksdb::Status;

// One file's cipher. It takes whole buffers, so RocksDB never calls the methods for single blocks.
class CipherStream final : public rocksdb::BlockAccessCipherStream {
 public:
  CipherStream(const Callbacks& callbacks, void* cipher)
      : apply_cipher_(callbacks.apply_cipher), cipher_(cipher, callbacks.drop_cipher) {}

  size_t BlockSize() override { return 16; }

  Status Encrypt(uint64_t offset, char* data, size_t length) override {
    if (length > 0) {
      apply_cipher_(cipher_.get(), offset, data, length);
    }
    return Status::OK();
  }

  // In counter mode, both directions are the same operation.
  Status Decrypt(uint64_t offset, char* data, size_t length) override { return Encrypt(offset, data, length); }

 protected:
  void AllocateScratch(std::string&) override {}
  Status EncryptBlock(uint64_t, char*, char*) override { return Status::NotSupported(); }
  Status DecryptBlock(uint64_t, char*, char*) override { return Status::NotSupported(); }

 private:
  decltype(Callbacks::apply_cipher) apply_cipher_;
  std::unique_ptr<void, void (*)(void*)> cipher_;
};

class Provider final : public rocksdb::EncryptionProvider {
 public:
  explicit Provider(const Callbacks& callbacks) : callbacks_(callbacks) {}
  ~Provider() override { callbacks_.drop_keys(callbacks_.keys); }

  const char* Name() const override { return "FlareDB"; }
  size_t GetPrefixLength() const override { return callbacks_.header_bytes; }
  Status AddCipher(const std::string&, const char*, size_t, bool) override { return Status::NotSupported(); }

  Status CreateNewPrefix(const std::string& path, char* header, size_t length) const override {
    if (callbacks_.write_header(callbacks_.keys, header, length) != Outcome::kDone) {
      return Status::IOError(path, "the system gives no random bytes for its key");
    }
    return Status::OK();
  }

  Status CreateCipherStream(const std::string& path, const rocksdb::EnvOptions&, rocksdb::Slice& header,
                            std::unique_ptr<rocksdb::BlockAccessCipherStream>* stream) override {
    void* cipher = nullptr;
    Outcome outcome = callbacks_.new_cipher(callbacks_.keys, header.data(), header.size(), &cipher);
    if (outcome == Outcome::kDamaged) {
      return Status::Corruption(path, "its encryption header is damaged, or names a key that the store has not");
    }
    if (outcome != Outcome::kDone) {
      return Status::IOError(path, "its data key is newer than the file KEYS");
    }

    *stream = std::make_unique<CipherStream>(callbacks_, cipher);
    return Status::OK();
  }

 private:
  Callbacks callbacks_;
};

}  // namespace

// Returns an environment that owns `callbacks.keys`, and shares the threads of the default one.
extern "C" rocksdb_env_t* flaredb_new_encrypted_env(Callbacks callbacks) {
  rocksdb::Env* env = rocksdb::NewEncryptedEnv(rocksdb::Env::Default(), std::make_shared<Provider>(callbacks));
  return new rocksdb_env_t{env, false};
}
