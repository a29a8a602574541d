import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.net.InetSocketAddress;
import java.util.ArrayList;
import java.util.Collection;
import java.util.List;
import java.util.Set;
import java.util.TreeSet;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ConcurrentSkipListSet;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.Semaphore;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.stream.Collectors;
import org.apache.curator.framework.CuratorFramework;
import org.apache.curator.framework.CuratorFrameworkFactory;
import org.apache.curator.framework.recipes.leader.LeaderLatch;
import org.apache.curator.framework.recipes.leader.LeaderLatchListener;
import org.apache.curator.framework.recipes.locks.InterProcessMutex;
import org.apache.curator.framework.recipes.locks.StandardLockInternalsDriver;
import org.apache.curator.retry.RetryForever;
import org.apache.curator.utils.ZKPaths;
import org.apache.zookeeper.AddWatchMode;
import org.apache.zookeeper.CreateMode;
import org.apache.zookeeper.KeeperException;
import org.apache.zookeeper.KeeperException.Code;
import org.apache.zookeeper.WatchedEvent;
import org.apache.zookeeper.Watcher.Event.EventType;
import org.apache.zookeeper.Watcher.Event.KeeperState;
import org.apache.zookeeper.ZooDefs.Ids;
import org.apache.zookeeper.ZooKeeper;
import org.apache.zookeeper.client.ConnectStringParser;
import org.apache.zookeeper.client.HostProvider;
import org.apache.zookeeper.client.StaticHostProvider;
import org.apache.zookeeper.data.Stat;

/** Writers, latches and mutexes that record what they experience. Takes commands from stdin: see applications.py. */
public class Applications {
    static final List<Writer> writers = new ArrayList<>();
    /** The changes of all latches and mutexes, in the order in which this process learned of them. */
    static final List<String> leadership = new CopyOnWriteArrayList<>();
    /** Each use of a mutex takes one permit, and a pause takes all. */
    static final Semaphore mutexPermits = new Semaphore(Integer.MAX_VALUE, true);
    static volatile boolean isStopping;

    public static void main(String[] args) throws Exception {
        System.setProperty("jute.maxbuffer", String.valueOf(64 << 20));
        BufferedReader commands = new BufferedReader(new InputStreamReader(System.in));
        for (String line; (line = commands.readLine()) != null; ) {
            String response;
            try {
                response = execute(line.split(" "));
            } catch (Exception e) {
                e.printStackTrace();
                response = "error " + e;
            }
            System.out.println(response);
            System.out.flush();
        }
        System.exit(0);
    }

    static String execute(String[] words) throws Exception {
        switch (words[0]) {
            case "writer":
                writers.add(new Writer(words[1], words[2], Integer.parseInt(words[3]), Integer.parseInt(words[4]),
                    List.of(words).subList(5, words.length)));
                break;
            case "latch":
                startLatch(words[1], words[2], words[3], Integer.parseInt(words[4]));
                break;
            case "mutex":
                startMutex(words[1], words[2], words[3], Integer.parseInt(words[4]));
                break;
            case "pause-mutexes":
                mutexPermits.acquire(Integer.MAX_VALUE);
                break;
            case "resume-mutexes":
                mutexPermits.release(Integer.MAX_VALUE);
                break;
            case "start":
                writers.forEach(Thread::start);
                break;
            case "reset-pauses":
                writers.forEach(writer -> writer.longestPauseNanos = writer.longestRequestNanos = 0);
                break;
            case "stop":
                isStopping = true;
                for (Writer writer : writers) {
                    writer.join();
                }
                for (Writer writer : writers) {
                    writer.sync();
                }
                break;
            case "writers":
                return writers.stream().map(Writer::toJson).collect(Collectors.joining(",", "[", "]"));
            case "leadership":
                return leadership.toString();
            default:
                throw new IllegalArgumentException(words[0]);
        }
        return "null";
    }

    static CuratorFramework connectCurator(String servers, int sessionMs) throws Exception {
        CuratorFramework client = CuratorFrameworkFactory.builder()
            .connectString(servers).sessionTimeoutMs(sessionMs).connectionTimeoutMs(sessionMs)
            .retryPolicy(new RetryForever(100)).ensembleTracker(false).build();
        client.start();
        client.blockUntilConnected();
        return client;
    }

    static void record(String path, String name, boolean holds) {
        leadership.add(String.format("[\"%s\",\"%s\",%b]", path, name, holds));
    }

    /**
     * Creates a mutex's znode even if the connection is lost twice in a row. Curator's protected create then returns null,
     * because the search for the lost znode has marked the retry loop, which both share, as complete.
     */
    static class RetryingDriver extends StandardLockInternalsDriver {
        @Override
        public String createsTheLock(CuratorFramework client, String prefix, byte[] data) throws Exception {
            String created = super.createsTheLock(client, prefix, data);
            if (created != null) {
                return created;
            }
            String parent = ZKPaths.getPathAndNode(prefix).getPath();
            for (String child : client.getChildren().forPath(parent)) {
                Stat stat = client.checkExists().forPath(parent + "/" + child);
                if (stat != null && stat.getEphemeralOwner() == client.getZookeeperClient().getZooKeeper().getSessionId()) {
                    return parent + "/" + child;
                }
            }
            return createsTheLock(client, prefix, data);
        }
    }

    static void startMutex(String name, String path, String servers, int sessionMs) throws Exception {
        CuratorFramework client = connectCurator(servers, sessionMs);
        InterProcessMutex mutex = new InterProcessMutex(client, path, new RetryingDriver());
        new Thread(() -> {
            try {
                while (true) {
                    mutexPermits.acquire();
                    mutex.acquire();
                    record(path, name, true);
                    Thread.sleep(50);
                    // A write waits for a leader, so the mutex is held through elections.
                    client.setData().forPath(path, name.getBytes());
                    record(path, name, false);
                    mutex.release();
                    mutexPermits.release();
                }
            } catch (Exception e) {
                throw new IllegalStateException(e);
            }
        }).start();
    }

    static void startLatch(String name, String path, String servers, int sessionMs) throws Exception {
        LeaderLatch latch = new LeaderLatch(connectCurator(servers, sessionMs), path, name);
        latch.addListener(new LeaderLatchListener() {
            public void isLeader() {
                record(path, name, true);
            }

            public void notLeader() {
                record(path, name, false);
            }
        });
        latch.start();
        while (latch.getOurPath() == null) {
            Thread.sleep(10);
        }
    }

    /** Creates the sequential znodes "0-", "1-" and so on below its path, without waiting for the responses. */
    static class Writer extends Thread {
        static final int WINDOW = 200;

        final String path;
        final int intervalMs;
        final boolean resendsBlindly;
        final ZooKeeper zk;
        final CompletableFuture<Void> connected = new CompletableFuture<>();
        final Semaphore window = new Semaphore(WINDOW);
        final Set<Integer> failed = new ConcurrentSkipListSet<>(), absent = new ConcurrentSkipListSet<>();
        final Set<Integer> unresolved = new ConcurrentSkipListSet<>();
        final AtomicInteger acknowledged = new AtomicInteger(), disconnects = new AtomicInteger();
        final AtomicInteger events = new AtomicInteger(), recoveries = new AtomicInteger();
        volatile int sent;
        volatile long acknowledgedAt = System.nanoTime(), longestPauseNanos, longestRequestNanos;
        volatile boolean isConnected, hasExpired;

        Writer(String path, String servers, int sessionMs, int intervalMs, List<String> options) throws Exception {
            this.path = path;
            this.intervalMs = intervalMs;
            resendsBlindly = options.contains("resends_blindly");
            List<InetSocketAddress> addresses = new ConnectStringParser(servers).getServerAddresses();
            HostProvider hosts = options.contains("in_order") ? new InOrder(addresses) : new StaticHostProvider(addresses);
            zk = new ZooKeeper(servers, sessionMs, this::onEvent, false, hosts);
            connected.get();
            if (options.contains("watches")) {
                zk.addWatch(path.substring(0, path.lastIndexOf('/')), AddWatchMode.PERSISTENT_RECURSIVE);
            }
        }

        void onEvent(WatchedEvent event) {
            if (event.getType() == EventType.NodeCreated) {
                events.addAndGet(Character.isDigit(event.getPath().charAt(event.getPath().lastIndexOf('/') + 1)) ? 1 : 0);
            } else if (event.getState() == KeeperState.SyncConnected) {
                isConnected = true;
                connected.complete(null);
            } else {
                disconnects.addAndGet(isConnected ? 1 : 0);
                isConnected = false;
                hasExpired |= event.getState() == KeeperState.Expired;
            }
        }

        @Override
        public void run() {
            try {
                while (!isStopping && !hasExpired) {
                    if (!unresolved.isEmpty()) {
                        recover();
                    }
                    send(sent++);
                    Thread.sleep(intervalMs);
                }
                awaitResponses();
            } catch (InterruptedException e) {
                throw new IllegalStateException(e);
            }
        }

        void send(int number) throws InterruptedException {
            long sentAt = System.nanoTime();
            window.acquire();
            zk.create(path + "/" + number + "-", new byte[0], Ids.OPEN_ACL_UNSAFE, CreateMode.PERSISTENT_SEQUENTIAL,
                (code, requested, context, created) -> onResponse(number, code, sentAt), null);
        }

        void onResponse(int number, int code, long sentAt) {
            long now = System.nanoTime();
            longestRequestNanos = Math.max(longestRequestNanos, now - sentAt);
            if (code == Code.OK.intValue()) {
                longestPauseNanos = Math.max(longestPauseNanos, now - acknowledgedAt);
                acknowledgedAt = now;
                acknowledged.incrementAndGet();
            } else {
                failed.add(number);
                unresolved.add(number);
            }
            window.release();
        }

        void awaitResponses() throws InterruptedException {
            window.acquire(WINDOW);
            window.release(WINDOW);
        }

        /** Finds out, by a sync and a read, which of the failed writes have not happened. */
        void recover() throws InterruptedException {
            awaitResponses();
            Set<Integer> numbers = new TreeSet<>(unresolved);
            unresolved.clear();
            if (resendsBlindly) {
                for (int number : numbers) {
                    send(number);
                }
                awaitResponses();
            } else {
                while (!hasExpired && !(sync() && removeApplied(numbers))) {
                    Thread.sleep(10);
                }
                absent.addAll(hasExpired ? Set.of() : numbers);
            }
            recoveries.incrementAndGet();
        }

        boolean removeApplied(Set<Integer> numbers) throws InterruptedException {
            try {
                zk.getChildren(path, false).forEach(name -> numbers.remove(Integer.valueOf(name.split("-")[0])));
                return true;
            } catch (KeeperException e) {
                return false;
            }
        }

        /** Returns after the watch events of all earlier transactions have been counted. */
        boolean sync() {
            CompletableFuture<Integer> code = new CompletableFuture<>();
            zk.sync("/", (result, requested, context) -> code.complete(result), null);
            return code.join() == Code.OK.intValue();
        }

        String toJson() {
            return String.format(
                "{\"path\":\"%s\",\"sent\":%s,\"acknowledged\":%s,\"failed\":%s,\"absent\":%s,\"disconnects\":%s,"
                    + "\"events\":%s,\"recoveries\":%s,\"has_expired\":%b,\"longest_pause_ms\":%s,"
                    + "\"longest_request_ms\":%s}",
                path, sent, acknowledged, failed, absent, disconnects, events, recoveries, hasExpired,
                longestPauseNanos / 1_000_000, longestRequestNanos / 1_000_000);
        }
    }

    /** Tries the servers in the order of the connect string, where the stock provider shuffles them. */
    static class InOrder implements HostProvider {
        final List<InetSocketAddress> addresses;
        int attempts;

        InOrder(List<InetSocketAddress> addresses) {
            this.addresses = addresses;
        }

        public int size() {
            return addresses.size();
        }

        public InetSocketAddress next(long spinDelay) {
            InetSocketAddress address = addresses.get(attempts++ % size());
            return new InetSocketAddress(address.getHostString(), address.getPort());
        }

        public void onConnected() {}

        public boolean updateServerList(Collection<InetSocketAddress> servers, InetSocketAddress current) {
            return false;
        }
    }
}
