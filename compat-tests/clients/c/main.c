// Runs the tests that the arguments name, or all. Prints "pass NAME" or "fail NAME" after each, for test_c_client.py.
#include "suite.h"
#include <setjmp.h>
#include <stdarg.h>
#include <signal.h>

static jmp_buf out;
static bool any_failed;
static char **selected;

void fail(const char *file, int line, const char *format, ...) {
  const char *name = strrchr(file, '/');
  va_list args;
  printf("  %s:%d: ", name ? name + 1 : file, line);
  va_start(args, format);
  vprintf(format, args);
  va_end(args);
  printf("\n");
  longjmp(out, 1);
}

void run(const char *name, void (*test)(void)) {
  if (*selected) {
    char **wanted = selected;
    while (*wanted && strcmp(*wanted, name) != 0) wanted++;
    if (!*wanted) return;
  }
  if (setjmp(out) == 0) {
    test();
    printf("pass %s\n", name);
  } else {
    any_failed = true;
    printf("fail %s\n", name);
  }
  fflush(stdout);
}

int main(int argc, char **argv) {
  (void)argc;
  selected = argv + 1;
  signal(SIGPIPE, SIG_IGN);
  FILE *log = fopen("client.log", "w");
  if (!log) return 1;
  zoo_set_log_stream(log);
  run_znode_tests();
  run_session_tests();
  return any_failed;
}
