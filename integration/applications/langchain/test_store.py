"""LangChain's vector store for Cassandra, through cassio. The right answers come from a search in this program."""

import asyncio
import math
import os
import random
import unittest

from cassandra import ConsistencyLevel
from cassandra.cluster import Cluster
from cassandra.policies import DCAwareRoundRobinPolicy
from langchain_community.vectorstores import Cassandra
from langchain_core.embeddings import Embeddings

KEYSPACE = "application_langchain"
DIMENSIONS = 16
# The set is so small that Cassandra's approximate search finds the exact neighbours too.
METADATA = {f"text {n}": {"topic": ["ships", "trains", "kites"][n % 3], "year": 2020 + n % 2} for n in range(60)}


class SeededEmbeddings(Embeddings):
    """A text seeds its own vector, so no model is needed and every run is alike."""

    def embed_query(self, text):
        generator = random.Random(text)
        return [generator.uniform(-1, 1) for _ in range(DIMENSIONS)]

    def embed_documents(self, texts):
        return [self.embed_query(text) for text in texts]


def cosine(one, other):
    left, right = SeededEmbeddings().embed_documents([one, other])
    return sum(left[i] * right[i] for i in range(DIMENSIONS)) / math.hypot(*left) / math.hypot(*right)


def matching(**wanted):
    return [text for text, metadata in METADATA.items() if wanted.items() <= metadata.items()]


def nearest(query, count, **wanted):
    return sorted(matching(**wanted), key=lambda text: -cosine(query, text))[:count]


def texts(documents):
    return [document.page_content for document in documents]


class Store(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        policy = DCAwareRoundRobinPolicy(os.environ["DATACENTER"])
        cluster = Cluster([os.environ["CONTACT"]], load_balancing_policy=policy, protocol_version=5)
        cls.addClassCleanup(cluster.shutdown)
        cls.session = cluster.connect()
        cls.session.default_timeout = 60
        # Cassandra searches vectors at one replica only, so a write must have reached them all.
        cls.session.default_consistency_level = ConsistencyLevel.ALL
        replication = {"class": "SimpleStrategy", "replication_factor": os.environ["REPLICAS"]}
        cls.session.execute(f"DROP KEYSPACE IF EXISTS {KEYSPACE}")
        cls.session.execute(f"CREATE KEYSPACE {KEYSPACE} WITH replication = {replication}")
        cls.addClassCleanup(cls.session.execute, f"DROP KEYSPACE {KEYSPACE}")
        cls.store = cls.filled("documents")

    @classmethod
    def opened(cls, table):
        return Cassandra(embedding=SeededEmbeddings(), session=cls.session, keyspace=KEYSPACE, table_name=table)

    @classmethod
    def filled(cls, table):
        store = cls.opened(table)
        # Cassandra fails writes to a vector index when more of them run at once than it has cores, plus one.
        store.add_texts(list(METADATA), list(METADATA.values()), ids=list(METADATA), batch_size=2)
        return store

    def test_nearest(self):
        for query in ("text 7", "harbour", "wind"):
            self.assertEqual(texts(self.store.similarity_search(query, k=5)), nearest(query, 5))

    def test_scores(self):
        found = self.store.similarity_search_with_score("harbour", k=3)
        self.assertEqual(texts(document for document, _ in found), nearest("harbour", 3))
        for document, score in found:
            self.assertAlmostEqual(score, (1 + cosine("harbour", document.page_content)) / 2, places=5)

    def test_nearest_with_filters(self):
        for wanted in ({"topic": "kites"}, {"topic": "ships", "year": 2021}, {"topic": "none"}):
            found = self.store.similarity_search("wind", k=4, filter=wanted)
            self.assertEqual(texts(found), nearest("wind", 4, **wanted))

    def test_metadata_alone(self):
        found = self.store.metadata_search({"topic": "trains", "year": 2020}, n=100)
        self.assertCountEqual(texts(found), matching(topic="trains", year=2020))

    def test_marginal_relevance(self):
        found = texts(self.store.max_marginal_relevance_search("harbour", k=3, fetch_k=10))
        self.assertEqual(found[0], nearest("harbour", 1)[0])
        self.assertEqual(len(set(found) & set(nearest("harbour", 10))), 3)

    def test_a_second_store_finds_the_table(self):
        retriever = self.opened("documents").as_retriever(search_kwargs={"k": 2})
        self.assertEqual(texts(asyncio.run(retriever.ainvoke("wind"))), nearest("wind", 2))

    def test_searches_follow_changes(self):
        store = self.filled("changing")
        first, second, third = nearest("wind", 3)
        store.delete([first])
        store.add_texts(["wind"], [{"topic": "weather"}], ids=[second])
        self.assertEqual(texts(store.similarity_search("wind", k=2)), ["wind", third])
        store.replace_metadata({third: {"topic": "weather"}})
        self.assertEqual(texts(store.similarity_search("wind", k=9, filter={"topic": "weather"})), ["wind", third])
        self.assertEqual(store.delete_by_metadata_filter({"topic": "weather"}), 2)
        self.assertCountEqual(texts(store.similarity_search("wind", k=100)), set(METADATA) - {first, second, third})
        store.clear()
        self.assertEqual(store.similarity_search("wind"), [])


if __name__ == "__main__":
    # Notices of deprecation would bury the results.
    unittest.main(warnings="ignore")
