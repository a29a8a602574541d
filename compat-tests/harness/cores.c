/* Tells the process into which it is preloaded that the host has APPARENT_CORES cores, and that no CPU limit applies. */

#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <fcntl.h>
#include <sched.h>
#include <stdarg.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

/* C++ asks this, and therefore RocksDB. */
int get_nprocs(void) { return atoi(getenv("APPARENT_CORES")); }

long sysconf(int name) {
  if (name == _SC_NPROCESSORS_CONF || name == _SC_NPROCESSORS_ONLN) return get_nprocs();
  long (*real)(int) = dlsym(RTLD_NEXT, "sysconf");
  return real(name);
}

int sched_getaffinity(pid_t pid, size_t size, cpu_set_t *set) {
  CPU_ZERO_S(size, set);
  for (int core = 0; core < get_nprocs(); core++) CPU_SET_S(core, size, set);
  return 0;
}

/* Hides the CPU limit of a container in which the tests run. */
int open64(const char *path, int flags, ...) {
  if (strstr(path, "/cpu.max") || strstr(path, "/cpu.cfs_quota_us")) {
    errno = ENOENT;
    return -1;
  }
  va_list rest;
  va_start(rest, flags);
  mode_t mode = (flags & O_CREAT) || (flags & O_TMPFILE) == O_TMPFILE ? va_arg(rest, mode_t) : 0;
  va_end(rest);
  int (*real)(const char *, int, ...) = dlsym(RTLD_NEXT, "open64");
  return real(path, flags, mode);
}
