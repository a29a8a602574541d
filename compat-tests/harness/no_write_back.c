/* A sandbox in which sync_file_range cannot wait. As in gVisor, a probe without flags still succeeds. */

#define _GNU_SOURCE
#include <errno.h>
#include <fcntl.h>

int sync_file_range(int, off64_t, off64_t, unsigned flags) {
  if (!(flags & SYNC_FILE_RANGE_WAIT_BEFORE)) return 0;
  errno = ENOSYS;
  return -1;
}
