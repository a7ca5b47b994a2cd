import io.debezium.engine.DebeziumEngine;
import io.debezium.engine.format.Json;
import java.util.Properties;
import java.util.regex.Pattern;

/** Debezium without Kafka. It prints the operation and the key of each event of the table `outbox`. */
public class Outbox {
    public static void main(String[] arguments) {
        var settings = new Properties();
        settings.setProperty("name", arguments[1]);
        settings.setProperty("connector.class", "io.debezium.connector.postgresql.PostgresConnector");
        settings.setProperty("offset.storage", "org.apache.kafka.connect.storage.FileOffsetBackingStore");
        settings.setProperty("offset.storage.file.filename", arguments[1] + ".offsets");
        settings.setProperty("offset.flush.interval.ms", "0");
        settings.setProperty("retriable.restart.connector.wait.ms", "500");
        settings.setProperty("bootstrap.servers", "unused:9092");
        settings.setProperty("topic.prefix", "shop");
        settings.setProperty("database.hostname", "127.0.0.1");
        settings.setProperty("database.port", arguments[0]);
        settings.setProperty("database.user", "cdc");
        settings.setProperty("database.password", "secret");
        settings.setProperty("database.dbname", "app");
        settings.setProperty("plugin.name", "pgoutput");
        settings.setProperty("slot.name", arguments[1]);
        settings.setProperty("publication.name", "shop");
        settings.setProperty("table.include.list", "public.outbox");
        settings.setProperty("tombstones.on.delete", "false");
        settings.setProperty("converter.schemas.enable", "false");
        var event = Pattern.compile("\"id\":(\\d+).*\"op\":\"(\\w)\"");
        DebeziumEngine.create(Json.class).using(settings).notifying(change -> {
            var found = event.matcher(change.value());
            System.out.println(found.find() ? found.group(2) + " " + found.group(1) : change.value());
        }).build().run();
    }
}
