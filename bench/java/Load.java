import java.util.ArrayList;
import java.util.Arrays;
import java.util.HashMap;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.ThreadLocalRandom;
import java.util.stream.LongStream;
import org.apache.zookeeper.CreateMode;
import org.apache.zookeeper.ZKUtil;
import org.apache.zookeeper.ZooDefs;
import org.apache.zookeeper.ZooKeeper;

/**
 * zkload's mixed workload through the asynchronous API of the stock Java client. bench/lib/load.py runs this program,
 * and describes its arguments and output.
 */
public class Load {
    static final String ROOT = "/java-load";
    // As in zkload.
    static final String[] PATHS = new String[1000];
    static final byte[] DATA = new byte[100];

    enum Phase { WARMUP, MEASURE, DRAIN }

    static volatile Phase phase = Phase.WARMUP;

    /** All callbacks of a client run on its event thread, so `latencies` needs no lock. */
    record Client(ZooKeeper zk, int readPercent, LongStream.Builder latencies, CountDownLatch drained) {
        void send() {
            ThreadLocalRandom random = ThreadLocalRandom.current();
            String path = PATHS[random.nextInt(PATHS.length)];
            long sent = System.nanoTime();
            if (random.nextInt(100) < readPercent) {
                zk.getData(path, false, (code, p, context, data, stat) -> complete(code, sent), null);
            } else {
                zk.setData(path, DATA, -1, (code, p, context, stat) -> complete(code, sent), null);
            }
        }

        void complete(int code, long sent) {
            if (code != 0) {
                System.err.println("a request failed with error " + code);
                System.exit(1);
            }
            Phase now = phase;
            if (now == Phase.MEASURE) {
                latencies.add(System.nanoTime() - sent);
            }
            if (now == Phase.DRAIN) {
                drained.countDown();
            } else {
                send();
            }
        }
    }

    public static void main(String[] args) throws Exception {
        Map<String, String> options = new HashMap<>();
        for (int i = 1; i < args.length; i += 2) {
            options.put(args[i], args[i + 1]);
        }
        String[] servers = options.get("--server").split(",");
        int connections = Integer.parseInt(options.get("--connections"));
        int depth = Integer.parseInt(options.get("--depth"));
        int readPercent = Integer.parseInt(options.get("--reads"));

        CountDownLatch drained = new CountDownLatch(connections * depth);
        List<Client> clients = new ArrayList<>();
        for (int i = 0; i < connections; i++) {
            ZooKeeper zk = new ZooKeeper(servers[i % servers.length], 30_000, event -> {});
            clients.add(new Client(zk, readPercent, LongStream.builder(), drained));
        }
        ZooKeeper first = clients.get(0).zk;
        ThreadLocalRandom.current().nextBytes(DATA);
        first.create(ROOT, new byte[0], ZooDefs.Ids.OPEN_ACL_UNSAFE, CreateMode.PERSISTENT);
        for (int i = 0; i < PATHS.length; i++) {
            PATHS[i] = String.format("%s/n%08d", ROOT, i);
            first.create(PATHS[i], DATA, ZooDefs.Ids.OPEN_ACL_UNSAFE, CreateMode.PERSISTENT);
        }
        for (Client client : clients) {
            // The response to a write means that this client's member has all znodes.
            client.zk.setData(ROOT, new byte[0], -1);
        }

        for (Client client : clients) {
            for (int i = 0; i < depth; i++) {
                client.send();
            }
        }
        sleep(options.get("--warmup"));
        System.out.println("start");
        long start = System.nanoTime();
        phase = Phase.MEASURE;
        sleep(options.get("--seconds"));
        phase = Phase.DRAIN;
        double seconds = (System.nanoTime() - start) / 1e9;
        System.out.println("stop");
        drained.await();

        long[] all = clients.stream().flatMapToLong(client -> client.latencies.build()).toArray();
        Arrays.sort(all);
        System.out.printf(Locale.ROOT, "{\"per_second\": %.1f, \"p50_us\": %.1f, \"p99_us\": %.1f}%n",
                all.length / seconds, all[all.length / 2] / 1e3, all[(int) (all.length * 0.99)] / 1e3);
        ZKUtil.deleteRecursive(first, ROOT, 1000);
        // Each close sleeps for 100 ms.
        List<Thread> closing = clients.stream().map(client -> new Thread(() -> close(client.zk))).toList();
        closing.forEach(Thread::start);
    }

    static void sleep(String seconds) throws InterruptedException {
        Thread.sleep((long) (Double.parseDouble(seconds) * 1000));
    }

    static void close(ZooKeeper zk) {
        try {
            zk.close();
        } catch (InterruptedException e) {
            Thread.currentThread().interrupt();
        }
    }
}
