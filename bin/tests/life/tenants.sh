SUBSCRIBER=$NEW
TABLES='CREATE TABLE outbox (id int PRIMARY KEY, tenant int NOT NULL, event text); CREATE TABLE unit (id int PRIMARY KEY);
  CREATE TABLE item (id int PRIMARY KEY, tenant int NOT NULL, code int UNIQUE, body text)'
