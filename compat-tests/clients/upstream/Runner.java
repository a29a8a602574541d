import ch.qos.logback.classic.Logger;
import ch.qos.logback.classic.spi.ILoggingEvent;
import ch.qos.logback.core.AppenderBase;
import java.io.IOException;
import java.io.PrintWriter;
import java.io.StringWriter;
import java.net.Proxy;
import java.net.ProxySelector;
import java.net.SocketAddress;
import java.net.URI;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.Collections;
import java.util.List;
import java.util.Set;
import java.util.jar.JarEntry;
import java.util.jar.JarFile;
import java.util.stream.Collectors;
import org.junit.platform.engine.DiscoverySelector;
import org.junit.platform.engine.FilterResult;
import org.junit.platform.engine.TestExecutionResult;
import org.junit.platform.engine.discovery.DiscoverySelectors;
import org.junit.platform.engine.support.descriptor.MethodSource;
import org.junit.platform.launcher.PostDiscoveryFilter;
import org.junit.platform.launcher.TestExecutionListener;
import org.junit.platform.launcher.TestIdentifier;
import org.junit.platform.launcher.TestPlan;
import org.junit.platform.launcher.core.LauncherDiscoveryRequestBuilder;
import org.junit.platform.launcher.core.LauncherFactory;
import org.slf4j.LoggerFactory;

/**
 * Lists or runs the JUnit tests of a jar, and writes a line for each to FILE, with tabs between the fields.
 *
 * <pre>
 * Runner list FILE JAR...             CLASS, METHOD
 * Runner run FILE CLASS METHOD...     METHOD, CASE, OUTCOME, DETAILS
 * </pre>
 *
 * The outcome is "passed", "failed", "skipped", "offline" for a case that has passed without talking to a server, or
 * "retried". The property `racy` lists the methods whose failed cases are retried.
 */
public final class Runner extends AppenderBase<ILoggingEvent> implements TestExecutionListener {
    /** The worst race is lost about half of the time. */
    private static final int ATTEMPTS_MAX = 20;
    private static final Set<String> RACY = Set.of(System.getProperty("racy", "").split(","));

    private final PrintWriter results;
    private final List<DiscoverySelector> retries = new ArrayList<>();
    private int attempt = 1;
    private volatile String runningMethod = "";
    private volatile boolean hasStartedServer;
    private volatile boolean hasTalked;

    private Runner(PrintWriter results) {
        this.results = results;
    }

    public static void main(String[] args) throws Exception {
        List<String> rest = Arrays.asList(args).subList(2, args.length);
        try (PrintWriter results = new PrintWriter(args[1])) {
            Runner runner = new Runner(results);
            if (args[0].equals("list")) {
                runner.list(rest);
            } else {
                runner.run(rest.get(0), Set.copyOf(rest.subList(1, rest.size())));
            }
        }
        // Tests leave threads behind.
        System.exit(0);
    }

    private void list(List<String> jars) throws IOException, ClassNotFoundException {
        for (String jar : jars) {
            loadTestClasses(jar);
        }

        Set<Path> roots = jars.stream().map(Path::of).collect(Collectors.toSet());
        var request = LauncherDiscoveryRequestBuilder.request().selectors(DiscoverySelectors.selectClasspathRoots(roots));
        TestPlan plan = LauncherFactory.create().discover(request.build());
        for (TestIdentifier root : plan.getRoots()) {
            for (TestIdentifier test : plan.getDescendants(root)) {
                if (test.getSource().orElse(null) instanceof MethodSource method) {
                    write(method.getClassName(), method.getMethodName());
                }
            }
        }
    }

    /** Fails if a test class needs a library that is missing. JUnit would leave that class out without a word. */
    private static void loadTestClasses(String jar) throws IOException, ClassNotFoundException {
        try (JarFile file = new JarFile(jar)) {
            for (JarEntry entry : Collections.list(file.entries())) {
                if (entry.getName().matches(".*/(Test\\w*|\\w*Tests?)\\.class")) {
                    String name = entry.getName().replace(".class", "").replace('/', '.');
                    Class.forName(name, false, Runner.class.getClassLoader()).getDeclaredMethods();
                }
            }
        }
    }

    private void run(String className, Set<String> methods) {
        ((Logger) LoggerFactory.getLogger(Logger.ROOT_LOGGER_NAME)).addAppender(this);
        start();
        ProxySelector.setDefault(new ConnectionWatcher());

        PostDiscoveryFilter isSelected = test -> FilterResult.includedIf(
            !(test.getSource().orElse(null) instanceof MethodSource method) || methods.contains(method.getMethodName()));
        var request = LauncherDiscoveryRequestBuilder.request().selectors(DiscoverySelectors.selectClass(className));
        LauncherFactory.create().execute(request.filters(isSelected).build(), this);

        while (!retries.isEmpty()) {
            attempt++;
            var again = LauncherDiscoveryRequestBuilder.request().selectors(retries).build();
            retries.clear();
            LauncherFactory.create().execute(again, this);
        }
    }

    /** Finds in the log that a process has started, and that the case or its setup has a session. No server runs in this JVM. */
    @Override
    protected void append(ILoggingEvent event) {
        if (event.getLoggerName().equals("ferrokeeper")) {
            hasStartedServer = true;
        }
        if (String.valueOf(event.getMessage()).startsWith("Session establishment complete")) {
            hasTalked = true;
        }
    }

    /** Notices the four-letter commands and HTTP requests of the test method, because the JDK asks for a proxy first. */
    private final class ConnectionWatcher extends ProxySelector {
        @Override
        public List<Proxy> select(URI target) {
            if (StackWalker.getInstance().walk(frames -> frames.anyMatch(frame -> frame.getMethodName().equals(runningMethod)))) {
                hasTalked = true;
            }
            return List.of(Proxy.NO_PROXY);
        }

        @Override
        public void connectFailed(URI target, SocketAddress proxy, IOException error) {
        }
    }

    @Override
    public void executionStarted(TestIdentifier test) {
        System.out.println("=== " + test.getLegacyReportingName());
        runningMethod = methodOf(test);
        hasTalked = false;
    }

    @Override
    public void executionSkipped(TestIdentifier test, String reason) {
        report(test, "skipped", reason);
    }

    @Override
    public void executionFinished(TestIdentifier test, TestExecutionResult result) {
        StringWriter details = new StringWriter();
        result.getThrowable().ifPresent(error -> error.printStackTrace(new PrintWriter(details)));
        switch (result.getStatus()) {
            case FAILED -> {
                boolean mayRetry = test.isTest() && RACY.contains(methodOf(test)) && attempt < ATTEMPTS_MAX;
                if (mayRetry) {
                    retries.add(DiscoverySelectors.selectUniqueId(test.getUniqueId()));
                }
                report(test, mayRetry ? "retried" : "failed", details.toString());
            }
            case ABORTED -> report(test, "skipped", details.toString());
            case SUCCESSFUL -> {
                if (test.isTest()) {
                    report(test, hasTalked && hasStartedServer ? "passed" : "offline", "");
                }
            }
        }
    }

    private void report(TestIdentifier test, String outcome, String details) {
        write(methodOf(test), test.getLegacyReportingName(), outcome, details);
    }

    private static String methodOf(TestIdentifier test) {
        return test.getSource().orElse(null) instanceof MethodSource method ? method.getMethodName() : "";
    }

    private void write(String... fields) {
        var escaped = Arrays.stream(fields).map(field -> field.replace('\t', ' ').replace("\r", "").replace("\n", "\\n"));
        results.println(escaped.collect(Collectors.joining("\t")));
        results.flush();
    }
}
