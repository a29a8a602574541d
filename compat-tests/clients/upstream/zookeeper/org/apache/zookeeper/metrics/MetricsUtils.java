package org.apache.zookeeper.metrics;

import java.util.HashMap;
import java.util.Map;
import standin.Server;

/** Replaces the tests' class, and reads the metrics from `mntr`. */
public abstract class MetricsUtils {
    public static Map<String, Object> currentServerMetrics() {
        Map<String, Object> metrics = new HashMap<>();
        for (String line : Server.newest().ask("mntr").split("\n")) {
            String[] metric = line.substring("zk_".length()).split("\t");
            metrics.put(metric[0], value(metric[1]));
        }
        return metrics;
    }

    private static Object value(String text) {
        if (text.matches("-?\\d+")) {
            return Long.valueOf(text);
        }
        return text.matches("-?\\d+\\.\\d+") ? Double.valueOf(text) : text;
    }
}
