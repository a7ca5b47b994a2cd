SUBSCRIBER=$OLDEST SMALL=64MB
TABLES="CREATE TYPE mood AS ENUM ('sad', 'glad');
  CREATE TABLE item (id int PRIMARY KEY, name text, mood mood, price numeric(10, 2), twice numeric GENERATED ALWAYS AS (price * 2) STORED);
  CREATE TABLE outbox (id int PRIMARY KEY, event text); CREATE TABLE log (id int PRIMARY KEY, line text) PARTITION BY RANGE (id);
  CREATE TABLE log_1 PARTITION OF log FOR VALUES FROM (0) TO (20000); CREATE TABLE log_2 PARTITION OF log DEFAULT"
