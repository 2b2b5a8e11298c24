/* A disk that hangs: preloaded into a node's process, it lets no sync of a file return as long as there is a file of the name
 * that ANNULUS_FAULTS_HANGING_DISK gives. */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <stdlib.h>
#include <unistd.h>

static int synced(const char *call, int file) {
  const char *hangs = getenv("ANNULUS_FAULTS_HANGING_DISK");
  while (hangs && access(hangs, F_OK) == 0) usleep(10000);
  int (*real)(int) = (int (*)(int))dlsym(RTLD_NEXT, call);
  return real(file);
}

int fdatasync(int file) { return synced("fdatasync", file); }

int fsync(int file) { return synced("fsync", file); }
