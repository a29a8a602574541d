package org.apache.zookeeper.server;

import java.io.IOException;
import java.nio.file.Path;
import standin.Server;

/** Replaces ZooKeeper's class, and runs a process on the test's zoo.cfg. */
public class ZooKeeperServerMain {
    private volatile Server server;

    protected void initializeAndRun(String[] args) throws IOException {
        server = new Server(Path.of(args[0]));
        server.start();
        server.awaitEnd();
    }

    protected void shutdown() {
        if (server != null) {
            server.stop();
        }
    }

    public void close() {
        shutdown();
    }
}
