/* Loaded with LD_PRELOAD under `flaredb start`: disks that lose what was not synced, are slow, hang, or are broken.
 *
 * $FLAREDB_DISK_FAULT names a file that may come and go while the process runs. It says what syncs do from then on:
 *
 *     slow MS     each takes so much longer
 *     stall       none ends before the file says something else
 *     fail        each ends with EIO
 *
 * Or it says what `write` does to a file whose path matches PATTERN, in which * also matches a slash:
 *
 *     slow-writes MS PATTERN    each takes so much longer, or until the file says something else
 *
 * Or it says what reads do:
 *
 *     unreadable SUBSTRING    each read and pread of a file with SUBSTRING in its path ends with EIO
 *
 * kill -9 does not lose the page cache; power does. This shim appends to the file that $FLAREDB_SYNC_JOURNAL names
 * one line for each sync and rename:
 *
 *     S <bytes> <path>      up to here the file is on the platter
 *     R <from>\t<to>        it has another name now
 *
 * After the kill the test cuts every file of the data directory to its last S line (tests/src/power.rs). That is
 * what a crash does to files that are written from front to back; RocksDB and raft-engine write no others.
 */
#define _GNU_SOURCE
/* The fortified headers define `read` and `pread` themselves. */
#undef _FORTIFY_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <fcntl.h>
#include <fnmatch.h>
#include <limits.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <sys/uio.h>
#include <unistd.h>

/* A process that holds more files open than this stops noting the further ones, and the test loses more of them. */
#define FDS 65536
/* How often a stalled sync looks whether it may go on. */
#define LOOK_MS 5
#define SLOW_WRITE_LOOK_MS 50
#define FAULT_BYTES 512

/* One past the last byte written through this descriptor; 0: ask the file. */
static volatile long written_to[FDS];
static int journal = -1;
static const char *fault;

static int (*real_fsync)(int);
static int (*real_fdatasync)(int);
static int (*real_rename)(const char *, const char *);
static ssize_t (*real_pwrite64)(int, const void *, size_t, off_t);
static ssize_t (*real_write)(int, const void *, size_t);
static int (*real_close)(int);

__attribute__((constructor)) static void start(void) {
  real_fsync = dlsym(RTLD_NEXT, "fsync");
  real_fdatasync = dlsym(RTLD_NEXT, "fdatasync");
  real_rename = dlsym(RTLD_NEXT, "rename");
  real_pwrite64 = dlsym(RTLD_NEXT, "pwrite64");
  real_write = dlsym(RTLD_NEXT, "write");
  real_close = dlsym(RTLD_NEXT, "close");
  fault = getenv("FLAREDB_DISK_FAULT");
  const char *path = getenv("FLAREDB_SYNC_JOURNAL");
  if (path) journal = open(path, O_WRONLY | O_CREAT | O_APPEND | O_CLOEXEC, 0644);
}

static void note(const char *format, ...) {
  char line[2 * PATH_MAX + 64];
  va_list arguments;
  va_start(arguments, format);
  int length = vsnprintf(line, sizeof line, format, arguments);
  va_end(arguments);
  /* O_APPEND: lines of several threads do not mix. */
  if (journal >= 0 && length > 0 && real_write(journal, line, length) < 0) abort();
}

static void raise_mark(int fd, long end) {
  if (fd < 0 || fd >= FDS) return;
  long seen;
  while ((seen = written_to[fd]) < end && !__sync_bool_compare_and_swap(&written_to[fd], seen, end)) {}
}

/* Before the sync: what is written while it runs may not be on the platter. */
static long mark(int fd) {
  if (fd >= 0 && fd < FDS && written_to[fd] > 0) return written_to[fd];
  struct stat status;
  return fstat(fd, &status) == 0 && S_ISREG(status.st_mode) ? status.st_size : -1;
}

/* Whether the descriptor is of a file, and not of a socket or pipe. */
static int path_of(int fd, char path[PATH_MAX]) {
  char link[64];
  snprintf(link, sizeof link, "/proc/self/fd/%d", fd);
  ssize_t length = readlink(link, path, PATH_MAX - 1);
  if (length <= 0 || path[0] != '/') return 0;
  path[length] = 0;
  return 1;
}

static void note_synced(int fd, long bytes) {
  char path[PATH_MAX];
  if (bytes >= 0 && journal >= 0 && path_of(fd, path)) note("S %ld %s\n", bytes, path);
}

/* The first line of the fault file, or an empty string. */
static void read_fault(char text[FAULT_BYTES]) {
  int callers_errno = errno;
  int file = fault ? open(fault, O_RDONLY | O_CLOEXEC) : -1;
  ssize_t length = file < 0 ? 0 : syscall(SYS_read, file, text, FAULT_BYTES - 1);
  if (file >= 0) real_close(file);
  text[length > 0 ? length : 0] = 0;
  text[strcspn(text, "\n")] = 0;
  errno = callers_errno;
}

static void sleep_ms(long ms) {
  for (; ms > 0; ms -= 500) usleep((ms < 500 ? ms : 500) * 1000);
}

/* Whether the sync may be done now. */
static int suffer(void) {
  for (;;) {
    char text[FAULT_BYTES];
    read_fault(text);
    if (strncmp(text, "fail", 4) == 0) {
      errno = EIO;
      return 0;
    }
    if (strncmp(text, "slow ", 5) == 0) sleep_ms(atol(text + 5));
    if (strncmp(text, "stall", 5) != 0) return 1;
    sleep_ms(LOOK_MS);
  }
}

static void delay_write(int fd) {
  char text[FAULT_BYTES], path[PATH_MAX], later[FAULT_BYTES];
  read_fault(text);
  if (strncmp(text, "slow-writes ", 12) != 0 || !path_of(fd, path)) return;

  char *pattern;
  long ms = strtol(text + 12, &pattern, 10);
  if (*pattern != ' ' || fnmatch(pattern + 1, path, 0) != 0) return;
  for (; ms > 0; ms -= SLOW_WRITE_LOOK_MS) {
    sleep_ms(ms < SLOW_WRITE_LOOK_MS ? ms : SLOW_WRITE_LOOK_MS);
    read_fault(later);
    if (strcmp(text, later) != 0) return;
  }
}

/* Whether a read must fail. Sets errno if so. */
static int is_unreadable(int fd) {
  char text[FAULT_BYTES], path[PATH_MAX];
  read_fault(text);
  if (strncmp(text, "unreadable ", 11) != 0 || !path_of(fd, path) || !strstr(path, text + 11)) return 0;
  errno = EIO;
  return 1;
}

/* The reads are bare system calls, because other libraries' constructors may read before `start` has run. */
ssize_t read(int fd, void *data, size_t size) { return is_unreadable(fd) ? -1 : syscall(SYS_read, fd, data, size); }

ssize_t pread64(int fd, void *data, size_t size, off_t at) {
  return is_unreadable(fd) ? -1 : syscall(SYS_pread64, fd, data, size, at);
}

ssize_t pread(int fd, void *data, size_t size, off_t at) { return pread64(fd, data, size, at); }

int fsync(int fd) {
  if (!suffer()) return -1;
  long bytes = mark(fd);
  int result = real_fsync(fd);
  if (result == 0) note_synced(fd, bytes);
  return result;
}

int fdatasync(int fd) {
  if (!suffer()) return -1;
  long bytes = mark(fd);
  int result = real_fdatasync(fd);
  if (result == 0) note_synced(fd, bytes);
  return result;
}

ssize_t pwrite64(int fd, const void *data, size_t size, off_t at) {
  ssize_t done = real_pwrite64(fd, data, size, at);
  if (done > 0) raise_mark(fd, at + done);
  return done;
}

ssize_t pwrite(int fd, const void *data, size_t size, off_t at) { return pwrite64(fd, data, size, at); }

ssize_t write(int fd, const void *data, size_t size) {
  delay_write(fd);
  ssize_t done = real_write(fd, data, size);
  if (done > 0 && fd >= 0 && fd < FDS) {
    off_t at = lseek(fd, 0, SEEK_CUR);
    if (at > 0) raise_mark(fd, at);
  }
  return done;
}

int close(int fd) {
  if (fd >= 0 && fd < FDS) written_to[fd] = 0;
  return real_close(fd);
}

int rename(const char *from, const char *to) {
  char path[PATH_MAX];
  int result = real_rename(from, to);
  if (result == 0 && realpath(to, path)) note("R %s\t%s\n", from, path);
  return result;
}
