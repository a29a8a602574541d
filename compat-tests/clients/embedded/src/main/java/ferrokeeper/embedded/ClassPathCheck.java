package ferrokeeper.embedded;

import java.net.URL;
import org.junit.platform.launcher.LauncherSession;
import org.junit.platform.launcher.LauncherSessionListener;

/**
 * Stops a run of JUnit 5 if ZooKeeper's jar comes before this one on the class path. The tests would pass, and would
 * have tested Java's server. JUnit finds this class by itself.
 */
public final class ClassPathCheck implements LauncherSessionListener {
    private static final String REPLACED = "org.apache.zookeeper.server.embedded.ZooKeeperServerEmbeddedImpl";

    @Override
    public void launcherSessionOpened(LauncherSession session) {
        URL found;
        try {
            found = origin(Class.forName(REPLACED, false, getClass().getClassLoader()));
        } catch (ClassNotFoundException | NoClassDefFoundError e) {
            throw new IllegalStateException("ferrokeeper-embedded needs ZooKeeper 3.7 or later on the class path", e);
        }

        if (!found.toString().equals(origin(getClass()).toString())) {
            throw new IllegalStateException("these tests would run against Java's server, because " + found
                + " comes before ferrokeeper-embedded on the class path. Make ferrokeeper-embedded the first dependency");
        }
    }

    private static URL origin(Class<?> type) {
        return type.getProtectionDomain().getCodeSource().getLocation();
    }
}
