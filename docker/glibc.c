/* Supplies what libstdc++ and RocksDB, compiled on Debian 12, need and glibc 2.28 lacks; see docker/compile. */
#include <stdlib.h>
#include <sys/syscall.h>
#include <unistd.h>

/* Zero is always right: threads may run. */
char __libc_single_threaded;

unsigned arc4random(void) {
  unsigned number;
  if (getentropy(&number, sizeof number) != 0) abort();
  return number;
}

pid_t gettid(void) { return syscall(SYS_gettid); }
