import java.sql.DriverManager;
import java.util.Scanner;

/** One connection of the JDBC driver, with statements that the server has prepared, batches and generated keys. */
class Documents {
    public static void main(String[] arguments) throws Exception {
        var url = "jdbc:postgresql://127.0.0.1:%s/%s?prepareThreshold=1".formatted(System.getenv("PGPORT"), System.getenv("PGDATABASE"));
        var connection = DriverManager.getConnection(url, System.getenv("PGUSER"), "");
        connection.createStatement().execute("CREATE TABLE doc (id bigint GENERATED ALWAYS AS IDENTITY PRIMARY KEY, body bytea)");
        connection.setAutoCommit(false);
        var insert = connection.prepareStatement("INSERT INTO doc (body) VALUES (?)", new String[] {"id"});
        var since = connection.prepareStatement("SELECT body, count(*) FROM doc WHERE id >= ? GROUP BY 1 ORDER BY 1");
        System.out.println("ready");
        for (var steps = new Scanner(System.in); steps.hasNextLine(); System.out.println()) {
            var step = steps.nextLine();
            if (step.equals("migrated")) {
                var migration = connection.createStatement();
                migration.execute("ALTER TABLE doc ADD size int");
                System.out.print(migration.executeUpdate("UPDATE doc SET size = length(body)") + " ");
                migration.execute("ALTER TABLE doc ALTER size SET NOT NULL, ALTER size SET DEFAULT 0");
                connection.commit();
            }
            insert.setBytes(1, step.getBytes());
            for (int i = 0; i < 100; i++) insert.addBatch();
            insert.executeBatch();
            var keys = insert.getGeneratedKeys();
            keys.next();
            since.setInt(1, keys.getInt(1));
            for (var rows = since.executeQuery(); rows.next(); ) System.out.print(new String(rows.getBytes(1)) + " " + rows.getInt(2) + " ");
            connection.commit();
        }
    }
}
