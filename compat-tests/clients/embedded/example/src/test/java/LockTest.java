import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;

import java.util.concurrent.TimeUnit;
import org.apache.curator.framework.CuratorFramework;
import org.apache.curator.framework.CuratorFrameworkFactory;
import org.apache.curator.framework.recipes.locks.InterProcessMutex;
import org.apache.curator.retry.RetryForever;
import org.apache.curator.test.TestingCluster;
import org.apache.curator.test.TestingServer;
import org.junit.jupiter.api.Test;

/** Ordinary tests with Curator. Nothing in them is specific to Ferrokeeper. */
class LockTest {
    private static CuratorFramework connect(String servers) {
        CuratorFramework client = CuratorFrameworkFactory.newClient(servers, new RetryForever(100));
        client.start();
        return client;
    }

    @Test
    void lockSurvivesARestart() throws Exception {
        try (TestingServer server = new TestingServer();
             CuratorFramework holder = connect(server.getConnectString());
             CuratorFramework other = connect(server.getConnectString())) {
            new InterProcessMutex(holder, "/lock").acquire();
            server.restart();
            assertFalse(new InterProcessMutex(other, "/lock").acquire(100, TimeUnit.MILLISECONDS));
        }
    }

    @Test
    void lockSurvivesTheLossOfAMember() throws Exception {
        try (TestingCluster cluster = new TestingCluster(3)) {
            cluster.start();
            try (CuratorFramework holder = connect(cluster.getConnectString())) {
                new InterProcessMutex(holder, "/lock").acquire();
                cluster.killServer(cluster.findConnectionInstance(holder.getZookeeperClient().getZooKeeper()));
                assertEquals(1, holder.getChildren().forPath("/lock").size());
            }
        }
    }
}
