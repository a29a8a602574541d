// See test_key_changes.py.
#include <unistd.h>
#include <zookeeper/zookeeper.h>

int main(int argc, char **argv) {
  zhandle_t *client = zookeeper_init(argv[argc - 1], NULL, 40000, NULL, NULL, 0);
  if (zoo_create(client, "/held", "", 0, &ZOO_OPEN_ACL_UNSAFE, ZOO_EPHEMERAL, NULL, 0) != ZOK) return 1;
  for (;;) {
    zoo_set(client, "/held", "", 0, -1);
    usleep(100000);
  }
}
