/* A model of a cloud volume: one FUSE file with limited bandwidth and IOPS, and a fixed latency.

       model CONTENTS MOUNTPOINT WAITS BYTES_PER_SECOND OPERATIONS_PER_SECOND LATENCY_MICROSECONDS

   The empty file MOUNTPOINT shows the file CONTENTS until it is unmounted. Each request has a thread, which books the
   request's cost with both limits, does the work, and sleeps until the response is due. The file WAITS
   receives the longest waits, as `struct waits`. */

#define _GNU_SOURCE
#define FUSE_USE_VERSION 312
#include <errno.h>
#include <fcntl.h>
#include <fuse.h>
#include <pthread.h>
#include <stdatomic.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <sys/prctl.h>
#include <time.h>
#include <unistd.h>

typedef int64_t nanoseconds;

constexpr nanoseconds SECOND = 1'000'000'000;
/* A limit saves up unused capacity for this long, and allows a burst of that size. */
constexpr nanoseconds BURST = SECOND / 20;
/* A larger request counts as several operations. */
constexpr size_t OPERATION_BYTES = 256 << 10;

/* A rate limit. Requests are served in the order of their bookings. */
struct limit {
  int64_t per_second;
  nanoseconds booked_until;
};

/* The longest waits of a request, since the reader of the file last set them to zero. */
struct waits {
  /* For the limits, behind other requests. A real volume has this wait too. */
  _Atomic nanoseconds queued;
  /* After the response was due, because the machine did not run the model. This is the model's error. */
  _Atomic nanoseconds late;
};

static int contents;
static struct waits *longest;
static nanoseconds latency;
static struct limit bandwidth, operations;
static pthread_mutex_t limits_lock = PTHREAD_MUTEX_INITIALIZER;

static nanoseconds later(nanoseconds one, nanoseconds other) { return one > other ? one : other; }

static nanoseconds clock_now() {
  struct timespec clock;
  clock_gettime(CLOCK_MONOTONIC, &clock);
  return clock.tv_sec * SECOND + clock.tv_nsec;
}

static void record(_Atomic nanoseconds *maximum, nanoseconds wait) {
  nanoseconds seen = *maximum;
  while (wait > seen && !atomic_compare_exchange_weak(maximum, &seen, wait)) {}
}

/* Returns when the limit allows `amount` more. */
static nanoseconds book(struct limit *limit, int64_t amount, nanoseconds now) {
  limit->booked_until = later(limit->booked_until, now - BURST) + amount * SECOND / limit->per_second;
  return later(limit->booked_until, now);
}

/* Returns when the response is due for a request that arrives now, and transfers `bytes`. */
static nanoseconds schedule(size_t bytes) {
  nanoseconds now = clock_now();
  size_t count = bytes ? (bytes + OPERATION_BYTES - 1) / OPERATION_BYTES : 1;

  pthread_mutex_lock(&limits_lock);
  nanoseconds allowed = later(book(&bandwidth, bytes, now), book(&operations, count, now));
  pthread_mutex_unlock(&limits_lock);
  record(&longest->queued, allowed - now);
  return allowed + latency;
}

static int respond(nanoseconds due, ssize_t result) {
  int response = result < 0 ? -errno : result;
  struct timespec until = {due / SECOND, due % SECOND};
  while (clock_nanosleep(CLOCK_MONOTONIC, TIMER_ABSTIME, &until, nullptr) == EINTR) {}
  record(&longest->late, clock_now() - due);
  return response;
}

static int read_bytes(const char *, char *to, size_t bytes, off_t offset, struct fuse_file_info *) {
  auto due = schedule(bytes);
  return respond(due, pread(contents, to, bytes, offset));
}

static int write_bytes(const char *, const char *from, size_t bytes, off_t offset, struct fuse_file_info *) {
  auto due = schedule(bytes);
  return respond(due, pwrite(contents, from, bytes, offset));
}

/* The loop driver turns a discard into this call. */
static int discard(const char *, int mode, off_t offset, off_t bytes, struct fuse_file_info *) {
  auto due = schedule(0);
  return respond(due, fallocate(contents, mode, offset, bytes));
}

static int describe(const char *, struct stat *about, struct fuse_file_info *) {
  return fstat(contents, about) ? -errno : 0;
}

static void *configure(struct fuse_conn_info *connection, struct fuse_config *config) {
  /* The queue of the loop device is the only limit on the number of requests. */
  connection->max_background = connection->congestion_threshold = 1024;
  config->attr_timeout = 86'400;
  return nullptr;
}

int main(int count, char **arguments) {
  if (count != 7) return fputs("usage: see the top of model.c\n", stderr), 2;
  if ((contents = open(arguments[1], O_RDWR)) < 0) return perror(arguments[1]), 1;
  longest = mmap(nullptr, sizeof *longest, PROT_READ | PROT_WRITE, MAP_SHARED, open(arguments[3], O_RDWR), 0);
  if (longest == MAP_FAILED) return perror(arguments[3]), 1;
  bandwidth.per_second = atoll(arguments[4]);
  operations.per_second = atoll(arguments[5]);
  latency = atoll(arguments[6]) * 1000;
  /* Memory reclaim in this process must not wait for a write to this volume. */
  prctl(PR_SET_IO_FLUSHER, 1, 0, 0, 0);

  struct fuse_operations handlers = {
      .init = configure, .getattr = describe, .read = read_bytes, .write = write_bytes, .fallocate = discard};
  char *options[] = {arguments[0], "-f", "-o", "max_threads=256,max_idle_threads=256", arguments[2]};
  return fuse_main(sizeof options / sizeof *options, options, &handlers, nullptr);
}
