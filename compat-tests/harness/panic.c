/* Plants a real panic in an unchanged program. Once the file that PANIC_AFTER names exists, every reading of the monotonic
   clock fails, which Rust's standard library takes for impossible. */

#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <stdlib.h>
#include <time.h>
#include <unistd.h>

int clock_gettime(clockid_t clock, struct timespec *now) {
  int (*real)(clockid_t, struct timespec *) = dlsym(RTLD_NEXT, "clock_gettime");
  int result = real(clock, now);
  if (clock != CLOCK_MONOTONIC || access(getenv("PANIC_AFTER"), F_OK) != 0) return result;
  errno = EINVAL;
  return -1;
}
