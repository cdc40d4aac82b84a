"""cqlengine, the object mapper of the Python driver: models with indexes, and a user type that grows."""

import os
import unittest

from cassandra import ConsistencyLevel
from cassandra.cluster import Cluster
from cassandra.cqlengine import columns, connection, management
from cassandra.cqlengine.models import Model
from cassandra.cqlengine.query import BatchQuery, LWTException
from cassandra.cqlengine.usertype import UserType
from cassandra.policies import DCAwareRoundRobinPolicy
from cassandra.query import dict_factory

KEYSPACE = "application_cqlengine"


class Product(Model):
    __keyspace__ = KEYSPACE
    shop = columns.Text(partition_key=True)
    number = columns.Integer(primary_key=True, index=True)
    colour = columns.Text(index=True)
    price = columns.Integer(index=True)
    tags = columns.Set(columns.Text, index=True)
    sizes = columns.List(columns.Integer, index=True)
    stock = columns.Map(columns.Text, columns.Integer, index=True)


def setUpModule():
    os.environ["CQLENG_ALLOW_SCHEMA_MANAGEMENT"] = "1"
    policy = DCAwareRoundRobinPolicy(os.environ["DATACENTER"])
    cluster = Cluster([os.environ["CONTACT"]], load_balancing_policy=policy, protocol_version=5)
    unittest.addModuleCleanup(cluster.shutdown)
    session = cluster.connect()
    session.row_factory = dict_factory
    session.default_consistency_level = ConsistencyLevel.QUORUM
    session.default_timeout = 60
    connection.register_connection("nodes", session=session, default=True)
    management.drop_keyspace(KEYSPACE)
    management.create_keyspace_simple(KEYSPACE, int(os.environ["REPLICAS"]))
    unittest.addModuleCleanup(management.drop_keyspace, KEYSPACE)


def schema():
    return connection.get_cluster().metadata.keyspaces[KEYSPACE]


def numbers(products):
    return sorted(product.number for product in products)


class Indexes(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        management.sync_table(Product)
        for number in range(60):
            Product.create(
                shop=f"shop{number % 4}",
                number=number,
                colour=["red", "green", "blue"][number % 3],
                price=number // 10,
                tags={"all", f"tag{number % 5}"},
                sizes=[number, number + 1],
                stock={"north": number % 20},
            )

    def test_a_second_sync_finds_every_index(self):
        management.sync_table(Product)
        targets = [index.index_options["target"] for index in schema().tables["product"].indexes.values()]
        self.assertCountEqual(targets, ["number", "colour", "price", "values(tags)", "values(sizes)", "values(stock)"])

    def test_equality(self):
        self.assertEqual(numbers(Product.filter(colour="red")), list(range(0, 60, 3)))
        self.assertEqual(numbers(Product.filter(colour="red", shop="shop0")), list(range(0, 60, 12)))
        self.assertEqual(numbers(Product.filter(colour="none")), [])
        self.assertEqual(Product.get(number=7).shop, "shop3")

    def test_pages_limit_and_count(self):
        self.assertEqual(numbers(Product.filter(colour="green").fetch_size(3)), list(range(1, 60, 3)))
        self.assertEqual(len(list(Product.filter(colour="green").limit(5))), 5)
        self.assertEqual(Product.filter(colour="green").count(), 20)

    def test_collections(self):
        self.assertEqual(numbers(Product.filter(tags__contains="tag2")), list(range(2, 60, 5)))
        self.assertEqual(numbers(Product.filter(sizes__contains=9)), [8, 9])
        self.assertEqual(numbers(Product.filter(stock__contains=4)), [4, 24, 44])

    def test_several_conditions(self):
        self.assertEqual(numbers(Product.filter(colour="blue", price=1).allow_filtering()), [11, 14, 17])
        self.assertEqual(numbers(Product.filter(colour="blue", price__gt=4).allow_filtering()), [50, 53, 56, 59])

    def test_an_index_follows_changes(self):
        with BatchQuery() as batch:
            for number in (100, 101, 102):
                Product.batch(batch).create(shop="outlet", number=number, colour="pink", tags={"old"})
        Product.get(shop="outlet", number=100).update(colour="grey", tags={"new"})
        Product.get(shop="outlet", number=101).delete()
        self.assertEqual(numbers(Product.filter(colour="pink")), [102])
        self.assertEqual(numbers(Product.filter(colour="grey")), [100])
        self.assertEqual(numbers(Product.filter(tags__contains="old")), [102])

    def test_an_index_follows_conditional_writes(self):
        product = Product.if_not_exists().create(shop="outlet", number=200, colour="white")
        with self.assertRaises(LWTException):
            Product.if_not_exists().create(shop="outlet", number=200, colour="brown")
        product.iff(colour="white").update(colour="black")
        found = [numbers(Product.filter(colour=colour)) for colour in ("white", "brown", "black")]
        self.assertEqual(found, [[], [], [200]])


class Migrations(unittest.TestCase):
    def test_sync_type_adds_a_field(self):
        class Address(UserType):
            __type_name__ = "address"
            street = columns.Text()

        class LongerAddress(UserType):
            __type_name__ = "address"
            street = columns.Text()
            zip = columns.Integer()

        def customers(address):
            class Customer(Model):
                __keyspace__ = KEYSPACE
                name = columns.Text(primary_key=True)
                home = columns.UserDefinedType(address)
                former = columns.List(columns.UserDefinedType(address))

            management.sync_table(Customer)
            return Customer

        customers(Address).create(name="ada", home=Address(street="High St"), former=[Address(street="Low St")])
        management.sync_type(KEYSPACE, LongerAddress)
        self.assertEqual(schema().user_types["address"].field_names, ["street", "zip"])
        customer = customers(LongerAddress)
        customer.create(name="bob", home=LongerAddress(street="Mill St", zip=12345))
        ada, bob = customer.get(name="ada"), customer.get(name="bob")
        found = [(address.street, address.zip) for address in (ada.home, *ada.former, bob.home)]
        self.assertEqual(found, [("High St", None), ("Low St", None), ("Mill St", 12345)])

    def test_sync_table_adds_an_indexed_column(self):
        class Note(Model):
            __keyspace__ = KEYSPACE
            __table_name__ = "note"
            number = columns.Integer(primary_key=True)

        class SignedNote(Model):
            __keyspace__ = KEYSPACE
            __table_name__ = "note"
            number = columns.Integer(primary_key=True)
            author = columns.Text(index=True, db_field="Author")

        management.sync_table(Note)
        Note.create(number=1)
        management.sync_table(SignedNote)
        SignedNote.create(number=2, author="ada")
        self.assertEqual(numbers(SignedNote.all()), [1, 2])
        self.assertEqual(numbers(SignedNote.filter(author="ada")), [2])
        management.drop_table(SignedNote)
        self.assertNotIn("note", schema().tables)


if __name__ == "__main__":
    # Notices of deprecation would bury the results.
    unittest.main(warnings="ignore")
