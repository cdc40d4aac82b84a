import java.nio.charset.StandardCharsets;
import org.apache.flink.configuration.Configuration;
import org.apache.flink.table.api.StatementSet;
import org.apache.flink.table.api.TableEnvironment;

/** Runs Flink SQL from standard input, a statement a line, with all inserts as one job. Arguments: settings as KEY=VALUE. */
public final class RunSql {
    public static void main(String[] arguments) throws Exception {
        Configuration settings = new Configuration();
        for (String argument : arguments) {
            settings.setString(argument.split("=", 2)[0], argument.split("=", 2)[1]);
        }
        TableEnvironment flink = TableEnvironment.create(settings);
        StatementSet job = flink.createStatementSet();
        for (String statement : new String(System.in.readAllBytes(), StandardCharsets.UTF_8).split("\n")) {
            if (statement.startsWith("INSERT")) {
                job.addInsertSql(statement);
            } else {
                flink.executeSql(statement);
            }
        }
        job.execute().await();
        System.exit(0);
    }
}
