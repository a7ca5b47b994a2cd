"""The client of pgvector looks its type up once, and then sends and reads it in binary form."""

import sys

import psycopg
from pgvector import Vector
from pgvector.psycopg import register_vector

with psycopg.connect(autocommit=True) as connection:
    connection.execute("CREATE TABLE item (id bigserial PRIMARY KEY, name text, embedding vector(2))")
    connection.execute("CREATE INDEX ON item USING hnsw (embedding vector_l2_ops)")
    register_vector(connection)
    print("ready")
    for count, step in enumerate(sys.stdin):
        if step.strip() == "migrated":
            with connection.transaction():
                connection.execute("ALTER TABLE item ADD unit vector(2)")
                connection.execute("UPDATE item SET unit = l2_normalize(embedding)")
                connection.execute("CREATE INDEX ON item USING hnsw (unit vector_ip_ops)")
            print(connection.execute("SELECT name FROM item ORDER BY unit <#> '[0,1]' LIMIT 1").fetchall(), end=" ")
        embedding = Vector([count, 1])
        connection.execute("INSERT INTO item (name, embedding) VALUES (%s, %b)", (step.strip(), embedding))
        nearest = "SELECT name, embedding FROM item ORDER BY embedding <-> %b LIMIT 2"
        print(connection.execute(nearest, (embedding,), binary=True, prepare=True).fetchall())
