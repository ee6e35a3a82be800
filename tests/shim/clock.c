/* Loaded with LD_PRELOAD under `flaredb start`: a wall clock that is wrong. The monotonic clocks stay right.
 *
 * $FLAREDB_CLOCK_SHIFT names a file with a signed number of milliseconds, which is added to the wall clock. The file
 * may come, change and go while the process runs. Replace it by a rename, so that it is never read half written.
 */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <fcntl.h>
#include <pthread.h>
#include <stdatomic.h>
#include <stdlib.h>
#include <sys/syscall.h>
#include <sys/time.h>
#include <time.h>
#include <unistd.h>

#define NS_PER_SECOND 1000000000LL
/* The file is read at most this often. */
#define REFRESH_NS 1000000LL
/* A deadline beyond this (the year 2001) is of the wall clock: no machine has been up for so long. */
#define LEAST_UNIX_SECONDS 1000000000LL

static const char *shift_file;
static atomic_llong cached_shift_ms, next_refresh_ns;

static int (*real_clock_gettime)(clockid_t, struct timespec *);
static int (*real_timedwait)(pthread_cond_t *, pthread_mutex_t *, const struct timespec *);

__attribute__((constructor)) static void start(void) {
  real_clock_gettime = dlsym(RTLD_NEXT, "clock_gettime");
  shift_file = getenv("FLAREDB_CLOCK_SHIFT");
}

/* An allocator may ask for the time before the constructor has run. */
static int true_time(clockid_t clock, struct timespec *now) {
  return real_clock_gettime ? real_clock_gettime(clock, now) : syscall(SYS_clock_gettime, clock, now);
}

/* Uses bare system calls, so that the faults of disk.c do not apply. */
static void read_shift(void) {
  char text[32] = "";
  int file = syscall(SYS_openat, AT_FDCWD, shift_file, O_RDONLY | O_CLOEXEC);
  if (file < 0) {
    if (errno == ENOENT) cached_shift_ms = 0;
    return;
  }
  if (syscall(SYS_read, file, text, sizeof text - 1) > 0) cached_shift_ms = atoll(text);
  syscall(SYS_close, file);
}

static long long shift_ms(void) {
  struct timespec uptime;
  if (!shift_file || true_time(CLOCK_MONOTONIC, &uptime) != 0) return 0;
  long long now_ns = uptime.tv_sec * NS_PER_SECOND + uptime.tv_nsec;
  if (now_ns >= next_refresh_ns) {
    int callers_errno = errno;
    read_shift();
    errno = callers_errno;
    next_refresh_ns = now_ns + REFRESH_NS;
  }
  return cached_shift_ms;
}

static void add_ms(struct timespec *moment, long long ms) {
  /* One second is borrowed, so that the nanoseconds are never negative. */
  long long ns = moment->tv_nsec + ms % 1000 * 1000000 + NS_PER_SECOND;
  moment->tv_sec += ms / 1000 - 1 + ns / NS_PER_SECOND;
  moment->tv_nsec = ns % NS_PER_SECOND;
}

int clock_gettime(clockid_t clock, struct timespec *now) {
  int result = true_time(clock, now);
  if (result == 0 && (clock == CLOCK_REALTIME || clock == CLOCK_REALTIME_COARSE)) add_ms(now, shift_ms());
  return result;
}

int gettimeofday(struct timeval *restrict now, void *restrict zone) {
  struct timespec exact;
  (void)zone;
  if (clock_gettime(CLOCK_REALTIME, &exact) != 0) return -1;
  now->tv_sec = exact.tv_sec;
  now->tv_usec = exact.tv_nsec / 1000;
  return 0;
}

time_t time(time_t *out) {
  struct timespec exact;
  if (clock_gettime(CLOCK_REALTIME, &exact) != 0) return -1;
  if (out) *out = exact.tv_sec;
  return exact.tv_sec;
}

/* The kernel compares a deadline with the true clock. Unshifted, RocksDB's timers would spin or oversleep. */
int pthread_cond_timedwait(pthread_cond_t *restrict condition, pthread_mutex_t *restrict mutex,
                           const struct timespec *restrict deadline) {
  /* Where glibc has two versions, dlsym may give the one for an older layout of pthread_cond_t. */
  if (!real_timedwait) real_timedwait = dlvsym(RTLD_NEXT, "pthread_cond_timedwait", "GLIBC_2.3.2");
  if (!real_timedwait) real_timedwait = dlsym(RTLD_NEXT, "pthread_cond_timedwait");
  struct timespec true_deadline = *deadline;
  if (deadline->tv_sec > LEAST_UNIX_SECONDS) add_ms(&true_deadline, -shift_ms());
  return real_timedwait(condition, mutex, &true_deadline);
}
