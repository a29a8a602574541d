/* Plants a leak in the server into which it is preloaded: each accepted connection loses a buffer. */

#define _GNU_SOURCE
#include <stdlib.h>
#include <string.h>
#include <sys/syscall.h>
#include <unistd.h>

#define LEAKED_BYTES (32 << 10)

/* Keeps the compiler from removing the allocation. */
static void *volatile leaked;

int accept4(int listener, void *address, void *length, int flags) {
  int fd = syscall(SYS_accept4, listener, address, length, flags);
  if (fd >= 0) leaked = memset(malloc(LEAKED_BYTES), 1, LEAKED_BYTES);
  return fd;
}
