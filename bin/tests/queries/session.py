"""A connection that returns what the server sent, without any conversion by the driver."""

import time
from collections.abc import Iterable
from dataclasses import dataclass, field

import psycopg
from psycopg import pq

Row = tuple[bytes | None, ...]


@dataclass(frozen=True)
class Parameter:
    type_oid: int
    value: bytes | None
    binary: bool


@dataclass
class Answer:
    columns: list[tuple[str, str]] = field(default_factory=list)
    rows: list[Row] = field(default_factory=list)
    tag: str = ""
    sqlstate: str | None = None
    message: str = ""
    seconds: float = 0


class Failed(Exception):
    """A statement failed that had to succeed."""


class Session:
    def __init__(self, dsn: str, catalogue_dsn: str, timeout_s: int) -> None:
        """Type names are looked up at `catalogue_dsn`, so that the lookup takes no part in what is tested."""
        self.dsn, self.catalogue_dsn, self.timeout_s = dsn, catalogue_dsn, timeout_s
        self.type_names: dict[int, str] = {}
        self.settings: dict[str, str] = {}
        self.connection = self.connect()

    def __enter__(self) -> "Session":
        return self

    def __exit__(self, *_: object) -> None:
        self.connection.close()

    def connect(self) -> psycopg.Connection:
        return psycopg.connect(self.dsn, autocommit=True, prepare_threshold=None, client_encoding="UTF8",
                               options=f"-c statement_timeout={self.timeout_s}s -c search_path=batch,public")

    def ask(self, text: str, parameters: tuple[Parameter, ...] = ()) -> Answer:
        if self.connection.closed:
            self.connection, settings, self.settings = self.connect(), self.settings, {}
            self.configure(settings)
        wire, began = self.connection.pgconn, time.monotonic()
        if parameters:
            result = wire.exec_params(text.encode(), [p.value for p in parameters], [p.type_oid for p in parameters],
                                      [int(p.binary) for p in parameters])
        else:
            result = wire.exec_(text.encode())
        seconds = time.monotonic() - began
        if result.status == pq.ExecStatus.FATAL_ERROR:
            sqlstate = result.error_field(pq.DiagnosticField.SQLSTATE) or b"08006"
            message = result.error_field(pq.DiagnosticField.MESSAGE_PRIMARY) or result.error_message
            return Answer(sqlstate=sqlstate.decode(), message=message.decode(errors="replace"), seconds=seconds)
        fields = range(result.nfields)
        return Answer([((result.fname(i) or b"").decode(), self.type_name(result.ftype(i))) for i in fields],
                      [tuple(result.get_value(row, i) for i in fields) for row in range(result.ntuples)],
                      (result.command_status or b"").decode(), seconds=seconds)

    def run(self, text: str) -> list[list[str]]:
        answer = self.ask(text)
        if answer.sqlstate:
            raise Failed(f"{answer.sqlstate} {answer.message}: {text[:200]}")
        return [[(value or b"").decode() for value in row] for row in answer.rows]

    def configure(self, settings: dict[str, str]) -> None:
        """Gives each setting its value, written as in SQL, and resets those of the last call."""
        if settings != self.settings:
            for name, value in (dict.fromkeys(self.settings, "DEFAULT") | settings).items():
                self.run(f"SET {name} TO {value}")
            self.settings = settings

    def copy(self, target: str, chunks: Iterable[bytes], form: str = "text") -> None:
        with self.connection.cursor().copy(f"COPY {target} FROM STDIN (FORMAT {form})".encode()) as stream:
            for chunk in chunks:
                stream.write(chunk)

    def type_name(self, oid: int) -> str:
        if oid not in self.type_names:
            with psycopg.connect(self.catalogue_dsn) as catalogue:
                self.type_names.update(catalogue.execute("SELECT oid, typname FROM pg_type").fetchall())
        return self.type_names.setdefault(oid, f"unknown type {oid}")
