package org.apache.zookeeper.server;

import java.io.IOException;
import java.net.InetSocketAddress;
import java.net.ServerSocket;
import java.util.LinkedHashMap;
import java.util.Map;
import java.util.Random;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.TimeUnit;
import org.apache.zookeeper.ZooKeeper;
import standin.Server;

/** Replaces ZooKeeper's class, and starts a process with the settings of the server object that a test passes in. */
public class NIOServerCnxnFactory extends ServerCnxnFactory {
    /** The constant from which Java derives the passwords of sessions. */
    private static final long SUPER_SECRET = 0xB3415C00L;

    private InetSocketAddress address;
    private int perHostMax;
    private Server server;

    @Override
    public void configure(InetSocketAddress wanted, int perHostMax, int backlog, boolean secure) throws IOException {
        this.perHostMax = perHostMax;
        this.secure = secure;
        try (ServerSocket free = new ServerSocket(wanted.getPort(), 1, wanted.getAddress())) {
            address = new InetSocketAddress(wanted.getAddress(), free.getLocalPort());
        }
    }

    @Override
    public void startup(ZooKeeperServer given, boolean startServer) throws IOException, InterruptedException {
        if (given.getClass() != ZooKeeperServer.class || !startServer) {
            throw new UnsupportedOperationException("a process cannot run " + given.getClass());
        }

        String portKey = secure ? "secureClientPort" : "clientPort";
        Map<String, Object> settings = new LinkedHashMap<>();
        settings.put("dataDir", given.getTxnLogFactory().getSnapDir().getParent());
        settings.put("dataLogDir", given.getTxnLogFactory().getDataLogDir().getParent());
        settings.put(portKey, address.getPort());
        if (!address.getAddress().isAnyLocalAddress()) {
            settings.put(portKey + "Address", address.getAddress().getHostAddress());
        }
        settings.put("tickTime", given.getTickTime());
        settings.put("snapCount", SyncRequestProcessor.getSnapCount());
        settings.put("minSessionTimeout", given.getMinSessionTimeout());
        settings.put("maxSessionTimeout", given.getMaxSessionTimeout());
        settings.put("maxClientCnxns", Math.max(0, perHostMax));
        server = Server.with(settings);
        server.start();
        server.awaitStart();

        zkServer = new ZooKeeperServer() {
            @Override
            public void closeSession(long id) {
                resumeAndClose(id);
            }

            @Override
            public void expire(long id) {
                resumeAndClose(id);
            }
        };
        // Without a database, a test that looks into the server fails. It could pass if it found an empty tree.
        given.setZKDatabase(null);
    }

    /** Ends one of the test's sessions. Its password follows from its id. */
    private void resumeAndClose(long id) {
        byte[] password = new byte[16];
        new Random(id ^ SUPER_SECRET).nextBytes(password);
        CountDownLatch answered = new CountDownLatch(1);
        try (ZooKeeper second = new ZooKeeper("localhost:" + getLocalPort(), 30_000, event -> answered.countDown(), id, password)) {
            answered.await(1, TimeUnit.MINUTES);
        } catch (IOException | InterruptedException e) {
            throw new IllegalStateException(e);
        }
    }

    @Override
    public void shutdown() {
        if (server != null) {
            server.stop();
        }
    }

    @Override
    public int getLocalPort() {
        return address.getPort();
    }

    @Override
    public InetSocketAddress getLocalAddress() {
        return address;
    }

    @Override
    public int getMaxClientCnxnsPerHost() {
        return perHostMax;
    }

    @Override
    public int getSocketListenBacklog() {
        return -1;
    }

    @Override
    public void join() {
    }

    @Override
    public void start() {
        throw inProcess();
    }

    @Override
    public void setMaxClientCnxnsPerHost(int max) {
        throw inProcess();
    }

    @Override
    public void closeAll(ServerCnxn.DisconnectReason reason) {
        throw inProcess();
    }

    @Override
    public void reconfigure(InetSocketAddress to) {
        throw inProcess();
    }

    @Override
    public Iterable<ServerCnxn> getConnections() {
        throw inProcess();
    }

    @Override
    public Iterable<Map<String, Object>> getAllConnectionInfo(boolean brief) {
        throw inProcess();
    }

    @Override
    public void resetAllConnectionStats() {
        throw inProcess();
    }

    private static RuntimeException inProcess() {
        return new UnsupportedOperationException("the server's objects are in another process");
    }
}
