package faces;

import java.io.BufferedReader;
import java.io.IOException;
import java.io.InputStreamReader;
import java.io.PrintStream;
import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.time.Instant;
import java.util.ArrayList;
import java.util.HashSet;
import java.util.List;
import java.util.Objects;
import java.util.Set;

/** The protocol of faces.py: for each line of input, runs a round of checks and prints "ok" or the failures. */
abstract class Rounds {
    static final String HOST = "127.0.0.1";
    static final Duration PATIENCE = Duration.ofSeconds(15);

    interface Check {
        void run() throws Exception;
    }

    final boolean isCluster;
    final int port;
    int round;
    /** What happened to the servers before this round. */
    String step;

    private final PrintStream results = System.out;
    private final List<String> failures = new ArrayList<>();
    private final Set<String> failedChecks = new HashSet<>();

    Rounds(String[] args) {
        isCluster = args[0].equals("cluster");
        port = Integer.parseInt(args[1]);
        // Libraries log to the standard output.
        System.setOut(System.err);
    }

    abstract void runRound();

    /** The last round, which may destroy what the others keep. */
    abstract void runLastRound();

    final void serve() throws IOException {
        var input = new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));
        for (step = input.readLine(); step != null; step = input.readLine()) {
            failures.clear();
            if (step.equals("end")) {
                runLastRound();
            } else {
                runRound();
            }
            results.println(failures.isEmpty() ? "ok" : String.join(" | ", failures));
            round++;
        }
        System.exit(0);
    }

    /** Runs a check, unless it has failed in an earlier round. */
    final void check(String name, Check check) {
        if (failedChecks.contains(name)) {
            return;
        }
        try {
            check.run();
        } catch (Exception | AssertionError error) {
            error.printStackTrace();
            failedChecks.add(name);
            Throwable cause = error;
            while (cause.getCause() != null) {
                cause = cause.getCause();
            }
            failures.add(name + ": " + cause.toString().replaceAll("\\s+", " "));
        }
    }

    static void expect(String what, Object expected, Object actual) {
        if (!Objects.equals(expected, actual)) {
            throw new AssertionError(what + " is " + actual + ", not " + expected);
        }
    }

    /** Repeats a check until it passes, and throws its last error if it never does. */
    static void eventually(Check check) throws Exception {
        Instant deadline = Instant.now().plus(PATIENCE);
        while (true) {
            try {
                check.run();
                return;
            } catch (Exception | AssertionError error) {
                if (Instant.now().isAfter(deadline)) {
                    throw error;
                }
            }
            Thread.sleep(50);
        }
    }

    static List<String> names(String prefix, int count) {
        var names = new ArrayList<String>();
        for (int i = 0; i < count; i++) {
            names.add(prefix + ":" + i);
        }
        return names;
    }
}
