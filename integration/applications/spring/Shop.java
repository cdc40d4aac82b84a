package shop;

import com.datastax.oss.driver.api.core.config.DefaultDriverOption;
import java.time.Duration;
import java.util.*;
import java.util.concurrent.*;
import java.util.stream.IntStream;
import org.springframework.context.annotation.*;
import org.springframework.dao.OptimisticLockingFailureException;
import org.springframework.data.annotation.*;
import org.springframework.data.cassandra.config.*;
import org.springframework.data.cassandra.core.CassandraOperations;
import org.springframework.data.cassandra.core.cql.keyspace.*;
import org.springframework.data.cassandra.core.mapping.*;
import org.springframework.data.cassandra.core.query.CassandraPageRequest;
import org.springframework.data.cassandra.core.query.Criteria;
import org.springframework.data.cassandra.core.query.Query;
import org.springframework.data.cassandra.repository.AllowFiltering;
import org.springframework.data.cassandra.repository.CassandraRepository;
import org.springframework.data.cassandra.repository.config.EnableCassandraRepositories;
import org.springframework.data.domain.*;

/** Spring Data Cassandra makes the schema from annotations, and derives queries from the names of methods. */
public class Shop {
    static final String KEYSPACE = "application_spring";

    @UserDefinedType
    public record Maker(String name, int founded) {}

    @Table
    public static class Product {
        @Id int id;
        @Version Long version;
        @Indexed String colour;
        @Indexed("product_by_price") int price;
        @Indexed Set<String> tags;
        @Indexed Map<String, String> labels;
        Map<@Indexed String, Integer> stock;
        Map<String, @Indexed String> names;
        @Indexed @Frozen Maker maker;
        int sold;
    }

    public interface Products extends CassandraRepository<Product, Integer> {
        List<Product> findByColour(String colour);

        Slice<Product> findByColour(String colour, Pageable page);

        long countByColour(String colour);

        boolean existsByColour(String colour);

        List<Product> findByTagsContaining(String tag);

        List<Product> findByMaker(Maker maker);

        @AllowFiltering
        List<Product> findByColourAndPriceGreaterThan(String colour, int price);

        @org.springframework.data.cassandra.repository.Query("SELECT * FROM product WHERE labels[?0] = ?1")
        List<Product> findByLabel(String key, String value);
    }

    @Configuration
    @EnableCassandraRepositories(considerNestedRepositories = true)
    public static class Settings extends AbstractCassandraConfiguration {
        @Override
        protected String getKeyspaceName() {
            return KEYSPACE;
        }

        @Override
        protected String getContactPoints() {
            return System.getenv("CONTACT");
        }

        @Override
        protected String getLocalDataCenter() {
            return System.getenv("DATACENTER");
        }

        @Override
        public SchemaAction getSchemaAction() {
            return SchemaAction.CREATE_IF_NOT_EXISTS;
        }

        @Override
        protected List<CreateKeyspaceSpecification> getKeyspaceCreations() {
            long replicas = Long.parseLong(System.getenv("REPLICAS"));
            return List.of(SpecificationBuilder.createKeyspace(KEYSPACE).ifNotExists().withSimpleReplication(replicas));
        }

        @Override
        protected DriverConfigLoaderBuilderConfigurer getDriverConfigLoaderBuilderConfigurer() {
            return builder -> builder.withString(DefaultDriverOption.REQUEST_CONSISTENCY, "LOCAL_QUORUM")
                    .withDuration(DefaultDriverOption.REQUEST_TIMEOUT, Duration.ofSeconds(60))
                    .withDuration(DefaultDriverOption.CONNECTION_INIT_QUERY_TIMEOUT, Duration.ofSeconds(60))
                    .withDuration(DefaultDriverOption.CONTROL_CONNECTION_TIMEOUT, Duration.ofSeconds(60))
                    .withDuration(DefaultDriverOption.METADATA_SCHEMA_REQUEST_TIMEOUT, Duration.ofSeconds(60));
        }
    }

    static void same(Object found, Object expected) {
        if (!Objects.equals(found, expected)) throw new AssertionError(found + ", expected " + expected);
    }

    static void conflicts(Runnable write) {
        try {
            write.run();
        } catch (OptimisticLockingFailureException expected) {
            return;
        }
        throw new AssertionError("a write with an old version was applied");
    }

    static List<Integer> ids(List<Product> products) {
        return products.stream().map(product -> product.id).sorted().toList();
    }

    /** The ids from `first` in steps of `step`, among the products that `fill` writes. */
    static List<Integer> every(int step, int first) {
        return IntStream.iterate(first, id -> id < 30, id -> id + step).boxed().toList();
    }

    static Product product(int id) {
        Product product = new Product();
        product.id = id;
        product.colour = List.of("red", "green", "blue").get(id % 3);
        product.price = id * 10;
        product.tags = Set.of("all", "tag" + id % 5);
        product.labels = Map.of("size", "size" + id % 4);
        product.stock = Map.of("depot" + id % 6, id);
        product.names = Map.of("en", "name" + id);
        product.maker = new Maker("maker", 1900 + id % 10);
        return product;
    }

    static void fill(Products products) {
        for (int id = 0; id < 30; id++) same(products.save(product(id)).version, 0L);
        same(products.count(), 30L);
    }

    static void indexes(Products products, CassandraOperations template) {
        same(ids(products.findByColour("red")), every(3, 0));
        same(products.countByColour("green"), 10L);
        same(products.existsByColour("pink"), false);
        same(ids(products.findByTagsContaining("tag2")), every(5, 2));
        same(ids(products.findByLabel("size", "size1")), every(4, 1));
        same(ids(products.findByMaker(new Maker("maker", 1903))), every(10, 3));
        same(ids(products.findByColourAndPriceGreaterThan("blue", 200)), every(3, 23));
        same(ids(template.select(Query.query(Criteria.where("price").is(70)), Product.class)), List.of(7));
        same(ids(template.select(Query.query(Criteria.where("stock").containsKey("depot5")), Product.class)), every(6, 5));
        same(ids(template.select(Query.query(Criteria.where("names").contains("name9")), Product.class)), List.of(9));
    }

    static void pages(Products products) {
        Slice<Product> page = products.findByColour("green", CassandraPageRequest.first(3));
        same(page.getNumberOfElements(), 3);
        List<Product> found = new ArrayList<>(page.getContent());
        while (page.hasNext()) {
            page = products.findByColour("green", page.nextPageable());
            found.addAll(page.getContent());
        }
        same(ids(found), every(3, 1));
    }

    static void versions(Products products, CassandraOperations template) {
        Product winner = products.findById(0).orElseThrow();
        Product loser = products.findById(0).orElseThrow();
        Product stale = products.findById(0).orElseThrow();
        winner.colour = "pink";
        loser.colour = "grey";
        same(products.save(winner).version, 1L);
        conflicts(() -> products.save(loser));
        conflicts(() -> products.save(product(0)));
        conflicts(() -> template.delete(stale));
        same(ids(products.findByColour("pink")), List.of(0));
        same(ids(products.findByColour("grey")), List.of());
        same(ids(products.findByColour("red")), every(3, 3));
        template.delete(winner);
        same(ids(products.findByColour("pink")), List.of());
    }

    static void race(Products products) {
        Runnable seller = () -> {
            for (int sold = 0; sold < 5; ) {
                Product product = products.findById(1).orElseThrow();
                product.sold++;
                try {
                    products.save(product);
                    sold++;
                } catch (OptimisticLockingFailureException lost) {
                    // The next round reads the winner's version.
                }
            }
        };
        CompletableFuture.allOf(CompletableFuture.runAsync(seller), CompletableFuture.runAsync(seller)).join();
        Product product = products.findById(1).orElseThrow();
        same(product.sold, 10);
        same(product.version, 10L);
    }

    static void step(String name, Runnable step) {
        step.run();
        System.out.println("ok " + name);
    }

    public static void main(String[] arguments) {
        try (var context = new AnnotationConfigApplicationContext(Settings.class)) {
            Products products = context.getBean(Products.class);
            CassandraOperations template = context.getBean(CassandraOperations.class);
            try {
                // A run that was killed leaves its rows behind.
                products.deleteAll();
                step("fill", () -> fill(products));
                step("indexes", () -> indexes(products, template));
                step("pages", () -> pages(products));
                step("versions", () -> versions(products, template));
                step("race", () -> race(products));
                step("second start", () -> {
                    try (var second = new AnnotationConfigApplicationContext(Settings.class)) {
                        same(ids(second.getBean(Products.class).findByColour("blue")), every(3, 2));
                    }
                });
            } finally {
                template.getCqlOperations().execute("DROP KEYSPACE " + KEYSPACE);
            }
        }
    }
}
