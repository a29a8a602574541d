import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.Callable;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import org.apache.curator.framework.CuratorFramework;
import org.apache.curator.framework.CuratorFrameworkFactory;
import org.apache.curator.framework.recipes.atomic.DistributedAtomicLong;
import org.apache.curator.framework.recipes.cache.CuratorCache;
import org.apache.curator.framework.recipes.cache.TreeCache;
import org.apache.curator.framework.recipes.leader.LeaderLatch;
import org.apache.curator.framework.recipes.locks.InterProcessLock;
import org.apache.curator.framework.recipes.locks.InterProcessReadWriteLock;
import org.apache.curator.framework.recipes.queue.SimpleDistributedQueue;
import org.apache.curator.retry.RetryForever;
import org.apache.zookeeper.CreateMode;

/** For a line "PATH ROUNDS": lets several sessions contend in Curator's recipes below that path, and prints "done". */
public class CuratorRecipes {
    static final int SESSIONS = 4;

    public static void main(String[] args) throws Exception {
        ExecutorService threads = Executors.newCachedThreadPool();
        BufferedReader lines = new BufferedReader(new InputStreamReader(System.in));
        for (String line; (line = lines.readLine()) != null; ) {
            String[] words = line.split(" ");
            List<Callable<Void>> sessions = new ArrayList<>();
            for (int n = 0; n < SESSIONS; n++) {
                sessions.add(() -> session(args[0], words[0], Integer.parseInt(words[1])));
            }
            try {
                for (Future<Void> session : threads.invokeAll(sessions)) {
                    session.get();
                }
                System.out.println("done");
            } catch (ExecutionException e) {
                System.out.println("error " + e.getCause());
            }
        }
    }

    @SuppressWarnings("deprecation") // TreeCache uses one-time watches, and CuratorCache a persistent one.
    static Void session(String servers, String root, int rounds) throws Exception {
        try (CuratorFramework client = CuratorFrameworkFactory.newClient(servers, new RetryForever(100))) {
            client.start();
            try (CuratorCache cache = CuratorCache.build(client, root);
                 TreeCache tree = new TreeCache(client, root)) {
                cache.start();
                tree.start();
                for (int n = 0; n < rounds; n++) {
                    round(client, root, n);
                }
            }
        }
        return null;
    }

    static void round(CuratorFramework client, String root, int number) throws Exception {
        byte[] value = ("value " + number).getBytes();
        InterProcessReadWriteLock locks = new InterProcessReadWriteLock(client, root + "/lock");
        InterProcessLock lock = number % 2 == 0 ? locks.writeLock() : locks.readLock();
        try (LeaderLatch latch = new LeaderLatch(client, root + "/latch")) {
            latch.start();
            lock.acquire();
            new DistributedAtomicLong(client, root + "/counter", new RetryForever(1)).increment();
            lock.release();
            latch.getParticipants();
        }
        SimpleDistributedQueue queue = new SimpleDistributedQueue(client, root + "/queue");
        queue.offer(value);
        queue.poll();
        client.create().orSetData().withTtl(60_000).withMode(CreateMode.PERSISTENT_WITH_TTL).forPath(root + "/ttl", value);
        client.transaction().forOperations(
            client.transactionOp().check().forPath(root + "/counter"),
            client.transactionOp().setData().forPath(root + "/ttl", value));
    }
}
