package larder.spring;

import java.util.Set;
import java.util.concurrent.CompletionException;
import org.springframework.dao.InvalidDataAccessApiUsageException;

/** An error that the server has sent. Its message begins with its code. */
final class ErrorReply extends InvalidDataAccessApiUsageException {
    private static final long serialVersionUID = 1;
    private static final Set<String> OUTAGE_CODES =
            Set.of("CLUSTERDOWN", "MASTERDOWN", "LOADING", "BUSY", "READONLY", "NOTDURABLE");

    ErrorReply(String message) {
        super(message);
    }

    String code() {
        return getMessage().split(" ", 2)[0];
    }

    /** Whether the server lacks the command, or denies it to this user. */
    boolean isUnsupported() {
        return code().equals("NOPERM") || getMessage().startsWith("ERR unknown command");
    }

    /** Whether a working node has refused a command. */
    static boolean isRefusal(Throwable error) {
        return unwrap(error) instanceof ErrorReply reply && !OUTAGE_CODES.contains(reply.code());
    }

    static Throwable unwrap(Throwable error) {
        return error instanceof CompletionException && error.getCause() != null ? error.getCause() : error;
    }
}
