import java.util.concurrent.Callable;
import org.apache.curator.framework.CuratorFrameworkFactory;
import org.apache.curator.retry.RetryForever;
import org.apache.zookeeper.CreateMode;
import org.apache.zookeeper.KeeperException;
import org.apache.zookeeper.ZooDefs;
import org.apache.zookeeper.ZooKeeper;

/** See test_key_changes.py. The first argument is "java" or "curator". */
class Holder {
    public static void main(String[] args) throws Exception {
        Callable<?> write = args[0].equals("curator") ? curator(args[1]) : plain(args[1]);
        while (true) {
            try {
                write.call();
            } catch (KeeperException.ConnectionLossException e) {
                // The server restarts.
            }
            Thread.sleep(100);
        }
    }

    static Callable<?> plain(String server) throws Exception {
        var client = new ZooKeeper(server, 40_000, event -> {});
        client.create("/held", null, ZooDefs.Ids.OPEN_ACL_UNSAFE, CreateMode.EPHEMERAL);
        return () -> client.setData("/held", null, -1);
    }

    static Callable<?> curator(String server) throws Exception {
        var client = CuratorFrameworkFactory.newClient(server, new RetryForever(100));
        client.start();
        client.create().withMode(CreateMode.EPHEMERAL).forPath("/held");
        return () -> client.setData().forPath("/held");
    }
}
