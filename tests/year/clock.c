// A preloaded library that adds a number of seconds to the wall clock and to the monotonic clock, so that a step also
// runs the timers that were due in it. The number is in the file $CLOCK_FILE, and may grow at any time.
//
// libfaketime 0.9.10 cannot do this: it leaves the deadlines of futexes shifted, and breaks Python's `sleep`.
#define _GNU_SOURCE
#include <dlfcn.h>
#include <fcntl.h>
#include <linux/futex.h>
#include <pthread.h>
#include <semaphore.h>
#include <stdarg.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <sys/syscall.h>
#include <sys/time.h>
#include <time.h>
#include <unistd.h>

#define NEXT(name) ({ static __typeof__(name) *next; next ? next : (next = dlsym(RTLD_NEXT, #name)); })
#define REAL(deadline) (&(struct timespec){(deadline)->tv_sec - offset(), (deadline)->tv_nsec})

static long offset(void) {
  static const volatile long *seconds;
  if (!seconds) {
    int file = open(getenv("CLOCK_FILE"), O_RDONLY);
    seconds = mmap(NULL, sizeof *seconds, PROT_READ, MAP_SHARED, file, 0);
    close(file);
  }
  return *seconds;
}

int clock_gettime(clockid_t clock, struct timespec *now) {
  int code = NEXT(clock_gettime)(clock, now);
  if (clock >= 0 && clock != CLOCK_PROCESS_CPUTIME_ID && clock != CLOCK_THREAD_CPUTIME_ID) now->tv_sec += offset();
  return code;
}

int gettimeofday(struct timeval *now, void *zone) {
  int code = NEXT(gettimeofday)(now, zone);
  now->tv_sec += offset();
  return code;
}

time_t time(time_t *copy) {
  time_t now = NEXT(time)(NULL) + offset();
  return copy ? (*copy = now) : now;
}

// The kernel gets deadlines by its own clocks.

int clock_nanosleep(clockid_t clock, int flags, const struct timespec *until, struct timespec *left) {
  return NEXT(clock_nanosleep)(clock, flags, flags & TIMER_ABSTIME ? REAL(until) : until, left);
}

int pthread_cond_timedwait(pthread_cond_t *condition, pthread_mutex_t *mutex, const struct timespec *until) {
  return NEXT(pthread_cond_timedwait)(condition, mutex, REAL(until));
}

int pthread_cond_clockwait(pthread_cond_t *condition, pthread_mutex_t *mutex, clockid_t clock, const struct timespec *until) {
  return NEXT(pthread_cond_clockwait)(condition, mutex, clock, REAL(until));
}

int sem_clockwait(sem_t *semaphore, clockid_t clock, const struct timespec *until) {
  return NEXT(sem_clockwait)(semaphore, clock, REAL(until));
}

long syscall(long number, ...) {
  long words[6];
  va_list list;
  va_start(list, number);
  for (int at = 0; at < 6; at++) words[at] = va_arg(list, long);
  va_end(list);
  const struct timespec *until = (void *)words[3];
  int has_deadline = number == SYS_futex && (words[1] & FUTEX_CMD_MASK) == FUTEX_WAIT_BITSET && until;
  return NEXT(syscall)(number, words[0], words[1], words[2], has_deadline ? REAL(until) : until, words[4], words[5]);
}
