import org.apache.zookeeper.CreateMode;
import org.apache.zookeeper.KeeperException;
import org.apache.zookeeper.ZooDefs;
import org.apache.zookeeper.ZooKeeper;

/** Executes commands from stdin with a client that accepts read-only servers. See java_client.py. */
void main(String[] args) throws Exception {
    ZooKeeper client = new ZooKeeper(args[0], 30_000, event -> IO.println("state " + event.getState()), true);
    for (String line; (line = IO.readln()) != null; ) {
        String[] words = line.split(" ");
        try {
            IO.println(switch (words[0]) {
                case "get" -> "got " + new String(client.getData(words[1], false, null));
                case "create" -> {
                    CreateMode mode = CreateMode.valueOf(words[2]);
                    yield "created " + client.create(words[1], new byte[0], ZooDefs.Ids.OPEN_ACL_UNSAFE, mode);
                }
                default -> "session " + Long.toHexString(client.getSessionId());
            });
        } catch (KeeperException e) {
            IO.println("error " + e.code());
        }
    }
    client.close();
}
