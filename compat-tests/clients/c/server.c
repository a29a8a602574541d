// Starts servers through the harness's launcher, SERVER_COMMAND, with their directories below WORK.
#include "suite.h"
#include <errno.h>
#include <signal.h>
#include <sys/wait.h>
#include <unistd.h>

void server_new(struct server *s, const char *name) {
  snprintf(s->dir, sizeof s->dir, "%s/%s", getenv("WORK"), name);
  s->port = 0;
}

// Runs the server on its directory and returns once it serves.
void server_start(struct server *s) {
  char port[16];
  snprintf(port, sizeof port, "%d", s->port);
  int output[2];
  EQ(pipe(output), 0);
  fflush(stdout);
  s->pid = fork();
  CHECK(s->pid >= 0);
  if (s->pid == 0) {
    dup2(output[1], STDOUT_FILENO);
    close(output[0]);
    close(output[1]);
    const char *command = getenv("SERVER_COMMAND");
    execl(command, command, "serve", s->dir, port, "minSessionTimeout=1000", "extendedTypesEnabled=true", NULL);
    _exit(127);
  }
  close(output[1]);
  FILE *launcher = fdopen(output[0], "r");
  EQ(fscanf(launcher, "%d\n", &s->port), 1);
  fclose(launcher);
}

void server_end(struct server *s, int signal) {
  kill(s->pid, signal);
  while (waitpid(s->pid, NULL, 0) < 0 && errno == EINTR) {}
}

struct server *shared_server(void) {
  static struct server server;
  if (server.pid == 0) {
    server_new(&server, "shared");
    server_start(&server);
  }
  return &server;
}
