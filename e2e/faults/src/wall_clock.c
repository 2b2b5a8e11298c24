/* Clocks that are off: preloaded into a node's process. The wall clock is moved by as many milliseconds as the file
 * named by ANNULUS_FAULTS_CLOCK holds at the moment, and the monotonic clock by as many as it holds after that (8 bytes
 * each, native order, mapped: changing the file changes the clocks at once). It allocates nothing, for the node's
 * allocator asks for the time while it starts. */
#define _GNU_SOURCE
#include <errno.h>
#include <fcntl.h>
#include <stdint.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <sys/syscall.h>
#include <sys/time.h>
#include <time.h>
#include <unistd.h>

static const volatile int64_t *offset_ms;

[[gnu::constructor]] static void map_offset() {
  const char *path = getenv("ANNULUS_FAULTS_CLOCK");
  int file = path ? open(path, O_RDONLY | O_CLOEXEC) : -1;
  if (file < 0) _exit(96);
  /* The file may hold the first one only: the rest of its page is zero. */
  void *mapped = mmap(nullptr, 2 * sizeof(int64_t), PROT_READ, MAP_SHARED, file, 0);
  if (mapped == MAP_FAILED) _exit(97);
  offset_ms = mapped;
  close(file);
}

int clock_gettime(clockid_t clock, struct timespec *time) {
  long failed = syscall(SYS_clock_gettime, clock, time);
  if (failed || !offset_ms) return (int)failed;
  bool is_wall = clock == CLOCK_REALTIME || clock == CLOCK_REALTIME_COARSE;
  bool is_monotonic = clock == CLOCK_MONOTONIC || clock == CLOCK_MONOTONIC_COARSE || clock == CLOCK_BOOTTIME;
  int64_t ms = is_wall ? offset_ms[0] : is_monotonic ? offset_ms[1] : 0;
  time->tv_sec += ms / 1000;
  time->tv_nsec += (ms % 1000) * 1'000'000;
  if (time->tv_nsec < 0) time->tv_sec--, time->tv_nsec += 1'000'000'000;
  if (time->tv_nsec >= 1'000'000'000) time->tv_sec++, time->tv_nsec -= 1'000'000'000;
  return 0;
}

int gettimeofday(struct timeval *restrict time, void *restrict) {
  struct timespec now;
  if (clock_gettime(CLOCK_REALTIME, &now)) return -1;
  time->tv_sec = now.tv_sec;
  time->tv_usec = now.tv_nsec / 1000;
  return 0;
}

time_t time(time_t *seconds) {
  struct timespec now;
  if (clock_gettime(CLOCK_REALTIME, &now)) return -1;
  if (seconds) *seconds = now.tv_sec;
  return now.tv_sec;
}
