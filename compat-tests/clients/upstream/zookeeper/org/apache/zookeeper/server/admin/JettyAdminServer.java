package org.apache.zookeeper.server.admin;

import java.io.IOException;
import java.nio.file.Files;
import java.util.Map;
import org.apache.zookeeper.PortAssignment;
import org.apache.zookeeper.server.ZooKeeperServer;
import standin.Server;

/** Replaces ZooKeeper's class. Restarts the test's server with an AdminServer, or starts a server if the test has none. */
public class JettyAdminServer implements AdminServer {
    private Server server;

    @Override
    public void setZooKeeperServer(ZooKeeperServer unused) {
        server = Server.newest();
    }

    @Override
    public void start() throws AdminServerException {
        System.setProperty("zookeeper.admin.enableServer", "true");
        try {
            if (server == null) {
                server = Server.with(Map.of("dataDir", Files.createTempDirectory("data"), "clientPort", PortAssignment.unique()));
            }
            server.stop();
            server.start();
            server.awaitStart();
        } catch (IOException | InterruptedException e) {
            throw new AdminServerException(e);
        }
    }

    @Override
    public void shutdown() {
        server.stop();
    }
}
