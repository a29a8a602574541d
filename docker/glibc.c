/* What Debian 12's libstdc++ asks of the C library and Debian 11's does not have; see docker/compile. */
#include <stdlib.h>
#include <unistd.h>

/* Zero is always right: threads may run. */
char __libc_single_threaded;

unsigned arc4random(void) {
  unsigned number;
  if (getentropy(&number, sizeof number) != 0) abort();
  return number;
}
