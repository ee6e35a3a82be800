import io.debezium.engine.DebeziumEngine;
import io.debezium.engine.format.Json;
import java.io.IOException;
import java.io.UncheckedIOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.Properties;

/** Writes Debezium's events to a file, one on each line. Arguments: PORT SLOT PUBLICATION OFFSETS FILE. */
public class FollowDebezium {
    public static void main(String[] arguments) throws IOException {
        var settings = new Properties();
        settings.setProperty("name", "bank");
        settings.setProperty("topic.prefix", "bank");
        settings.setProperty("connector.class", "io.debezium.connector.postgresql.PostgresConnector");
        settings.setProperty("plugin.name", "pgoutput");
        settings.setProperty("database.hostname", "127.0.0.1");
        settings.setProperty("database.port", arguments[0]);
        settings.setProperty("database.user", "postgres");
        settings.setProperty("database.password", "");
        settings.setProperty("database.dbname", "postgres");
        settings.setProperty("slot.name", arguments[1]);
        settings.setProperty("publication.name", arguments[2]);
        settings.setProperty("offset.storage.file.filename", arguments[3]);
        settings.setProperty("offset.flush.interval.ms", "0");
        settings.setProperty("status.update.interval.ms", "500");
        settings.setProperty("converter.schemas.enable", "false");
        // After an error the program ends, and is started again with the port of another node.
        settings.setProperty("errors.max.retries", "0");
        var file = Files.newBufferedWriter(Path.of(arguments[4]));
        DebeziumEngine.create(Json.class).using(settings).notifying((events, committer) -> {
            try {
                for (var event : events) {
                    file.write(event.value() + "\n");
                }
                file.flush();
            } catch (IOException error) {
                throw new UncheckedIOException(error);
            }
            for (var event : events) {
                committer.markProcessed(event);
            }
            committer.markBatchFinished();
        }).using((succeeded, message, error) -> {
            System.err.println(message);
            Runtime.getRuntime().halt(1);
        }).build().run();
    }
}
