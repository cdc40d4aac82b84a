import com.datastax.oss.driver.api.core.CqlSession;
import org.testcontainers.cassandra.CassandraContainer;
import org.testcontainers.utility.DockerImageName;

/** A test that was written for Cassandra, with only the image's name changed. */
public class Swap {
    public static void main(String[] arguments) {
        DockerImageName image = DockerImageName.parse(arguments[0]).asCompatibleSubstituteFor("cassandra");
        try (CassandraContainer cassandra = new CassandraContainer(image).withInitScript("init.cql")) {
            cassandra.start();
            try (CqlSession session = CqlSession.builder()
                    .addContactPoint(cassandra.getContactPoint())
                    .withLocalDatacenter(cassandra.getLocalDatacenter())
                    .withAuthCredentials(cassandra.getUsername(), cassandra.getPassword())
                    .build()) {
                String item = session.execute("SELECT item FROM shop.stock").one().getString(0);
                if (!item.equals("milk; fresh")) {
                    throw new AssertionError(item);
                }
            }
        }
        System.out.println("ok: Java");
    }
}
