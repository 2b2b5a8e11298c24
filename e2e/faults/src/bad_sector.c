/* A bad sector: preloaded into a node's process, it lets no read of the beginning of one file succeed, the file that has as
 * another name the one that ANNULUS_FAULTS_BAD_SECTOR gives (a hard link). What stands at the end of a table, by which it is
 * opened, can be read. */
#define _GNU_SOURCE
#include <errno.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <unistd.h>

constexpr off_t BAD_BYTES = 128 << 10;

static bool is_bad(int file, off_t from) {
  const char *name = getenv("ANNULUS_FAULTS_BAD_SECTOR");
  struct stat bad, asked;
  if (!name || from >= BAD_BYTES || stat(name, &bad) || fstat(file, &asked)) return false;
  return bad.st_ino == asked.st_ino && bad.st_dev == asked.st_dev;
}

ssize_t pread(int file, void *bytes, size_t count, off_t from) {
  if (!is_bad(file, from)) return syscall(SYS_pread64, file, bytes, count, from);
  errno = EIO;
  return -1;
}

ssize_t pread64(int file, void *bytes, size_t count, off64_t from) { return pread(file, bytes, count, from); }
