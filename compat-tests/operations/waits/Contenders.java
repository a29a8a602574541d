import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.util.concurrent.Executors;
import org.apache.curator.framework.CuratorFramework;
import org.apache.curator.framework.CuratorFrameworkFactory;
import org.apache.curator.framework.recipes.leader.LeaderLatch;
import org.apache.curator.framework.recipes.locks.InterProcessMutex;
import org.apache.curator.framework.recipes.locks.InterProcessReadWriteLock;
import org.apache.curator.retry.RetryForever;

/** For each line "RECIPE PATH", contends in a new session. Prints the session at once, and as a state once it holds. */
public class Contenders {
    public static void main(String[] args) throws Exception {
        BufferedReader commands = new BufferedReader(new InputStreamReader(System.in));
        for (String line; (line = commands.readLine()) != null; ) {
            String[] words = line.split(" ");
            CuratorFramework client = CuratorFrameworkFactory.newClient(args[0], new RetryForever(100));
            client.start();
            client.blockUntilConnected();
            String session = "0x" + Long.toHexString(client.getZookeeperClient().getZooKeeper().getSessionId());
            System.out.println(session);
            Executors.newSingleThreadExecutor().submit(() -> {
                acquire(client, words[0], words[1]);
                System.out.println("state " + session);
                return null;
            });
        }
    }

    private static void acquire(CuratorFramework client, String recipe, String path) throws Exception {
        InterProcessReadWriteLock lock = new InterProcessReadWriteLock(client, path);
        switch (recipe) {
            case "mutex" -> new InterProcessMutex(client, path).acquire();
            case "read" -> lock.readLock().acquire();
            case "write" -> lock.writeLock().acquire();
            case "both" -> {
                lock.writeLock().acquire();
                lock.readLock().acquire();
            }
            default -> {
                LeaderLatch latch = new LeaderLatch(client, path);
                latch.start();
                latch.await();
            }
        }
    }
}
