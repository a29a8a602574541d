/* Records how a Ferrokeeper process has died, whoever started it. See crashes.py.
   The library is preloaded into every process of a test, and does nothing in other programs. */

#define _GNU_SOURCE
#include <fcntl.h>
#include <limits.h>
#include <signal.h>
#include <stdbool.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/syscall.h>
#include <unistd.h>

/* SIGBUS is left to Rust, which gives its threads a stack for signals only if it can handle SIGBUS or SIGSEGV itself.
   Without that stack, our handler could not run after a stack overflow. */
static const int FATAL_SIGNALS[] = {SIGABRT, SIGFPE, SIGILL, SIGSEGV, SIGSYS, SIGTRAP};

static const char *crash_log;
static char command[300];
/* The process that must not exit with an error. A child between fork and exec has another id. */
static pid_t must_succeed;

static void record(const char *how, int number) {
  char line[sizeof command + 64];
  int length = snprintf(line, sizeof line, "%s%s %d\n", command, how, number);
  close(STDIN_FILENO); /* The process may have run out of descriptors. */
  int fd = open(crash_log, O_WRONLY | O_APPEND);
  if (write(fd, line, length) < 0) perror(crash_log);
}

static void on_fatal_signal(int number) {
  record("died of signal", number);
  raise(number);
}

/* A server always ends through `_exit`. A tool returns from `main`, and its caller judges the status. */
void _exit(int status) {
  if (status != 0 && getpid() == must_succeed) record("exited with status", status);
  for (;;) syscall(SYS_exit_group, status);
}

static bool is_ours(void) {
  char program[PATH_MAX] = {0};
  if (readlink("/proc/self/exe", program, sizeof program - 1) < 0) return false;
  const char *under_test = getenv("HARNESS_PROGRAM");
  return strcmp(basename(program), "ferrokeeper") == 0 || (under_test && strcmp(program, under_test) == 0);
}

__attribute__((constructor)) static void begin(int count, char **words) {
  crash_log = getenv("HARNESS_CRASH_LOG");
  if (!crash_log || !is_ours()) return;
  for (int i = 0; i < count; i++) {
    size_t used = strlen(command);
    snprintf(command + used, sizeof command - used, "%s ", words[i]);
  }
  if (!getenv("HARNESS_JUDGES_EXIT")) must_succeed = getpid();
  struct sigaction action = {.sa_handler = on_fatal_signal, .sa_flags = SA_RESETHAND | SA_ONSTACK};
  for (size_t i = 0; i < sizeof FATAL_SIGNALS / sizeof *FATAL_SIGNALS; i++) sigaction(FATAL_SIGNALS[i], &action, NULL);
}
