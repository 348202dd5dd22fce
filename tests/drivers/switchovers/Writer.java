// Inserts numbered rows through HikariCP and JDBC until the file $STOP_FILE exists, and prints their number. Any error ends the program.
//
// Usage: java Writer.java FILE

import com.zaxxer.hikari.HikariConfig;
import com.zaxxer.hikari.HikariDataSource;
import java.nio.file.Files;
import java.nio.file.Path;

class Writer {
    static final long PAUSE_MS = 30;

    public static void main(String[] args) throws Exception {
        var config = new HikariConfig(args[0]);
        // If HikariCP quietly replaced its one connection, the next insert would fail for lack of the setting.
        config.setMaximumPoolSize(1);
        config.setMaxLifetime(0);
        try (var pool = new HikariDataSource(config)) {
            try (var connection = pool.getConnection(); var statement = connection.createStatement()) {
                statement.execute("SET app.tenant_id = 'hikari'");
            }
            int n = 0;
            while (!Files.exists(Path.of(System.getenv("STOP_FILE")))) {
                Thread.sleep(PAUSE_MS);
                try (var connection = pool.getConnection();
                        var insert = connection.prepareStatement("INSERT INTO written (writer, n) VALUES (?, ?)")) {
                    connection.setAutoCommit(false);
                    insert.setString(1, "hikari");
                    insert.setInt(2, ++n);
                    insert.executeUpdate();
                    connection.commit();
                }
            }
            System.out.println("rows: " + n);
        }
    }
}
