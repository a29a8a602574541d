/* Imitates a file system that lacks some operations, when preloaded. FS_LACKS names them: `links`, `directory-sync` and
   `locks`. The errors are those of Linux for FAT, for a shared folder, and for NFS without a lock service. */

#define _GNU_SOURCE
#include <errno.h>
#include <fcntl.h>
#include <stdarg.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <unistd.h>

static int fails(const char *operation, int error) {
  if (!strstr(getenv("FS_LACKS"), operation)) return 0;
  errno = error;
  return 1;
}

int linkat(int from_dir, const char *from, int to_dir, const char *to, int flags) {
  if (faccessat(from_dir, from, F_OK, 0) != 0) return -1;
  return fails("links", EPERM) ? -1 : syscall(SYS_linkat, from_dir, from, to_dir, to, flags);
}

int link(const char *from, const char *to) { return linkat(AT_FDCWD, from, AT_FDCWD, to, 0); }

int fsync(int fd) {
  struct stat about;
  int is_directory = fstat(fd, &about) == 0 && S_ISDIR(about.st_mode);
  return is_directory && fails("directory-sync", EINVAL) ? -1 : syscall(SYS_fsync, fd);
}

int flock(int fd, int operation) { return fails("locks", ENOLCK) ? -1 : syscall(SYS_flock, fd, operation); }

int fcntl(int fd, int command, ...) {
  va_list rest;
  va_start(rest, command);
  long argument = va_arg(rest, long);
  va_end(rest);
  return command == F_SETLK && fails("locks", ENOLCK) ? -1 : syscall(SYS_fcntl, fd, command, argument);
}

int fcntl64(int fd, int command, ...) __attribute__((alias("fcntl")));
