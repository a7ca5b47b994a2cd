"""As much of SQL's syntax as it takes to divide a script, and to find a query's outermost ORDER BY and LIMIT."""

import re
from collections.abc import Iterator
from dataclasses import dataclass

TOKEN = re.compile(r"""--[^\n]* | /\*.*?\*/ | [eE]'(?:[^'\\]|\\.|'')*' | '(?:[^']|'')*' | "(?:[^"]|"")*"
                     | (\$(?:[^\W\d]\w*)?\$).*?\1 | \w+ | (?:(?!--|/\*)[-+*/<>=~!@\#%^&|`?])+ | \S""", re.S | re.X)


@dataclass
class Clauses:
    body: str
    """The query up to the end of its ORDER BY."""
    limit: str
    ordered: bool


def tokens(text: str) -> Iterator[re.Match[str]]:
    return (token for token in TOKEN.finditer(text) if not token[0].startswith(("--", "/*")))


def statements(script: str) -> Iterator[str]:
    start = None
    for token in tokens(script):
        if token[0] != ";":
            start = token.start() if start is None else start
        elif start is not None:
            yield script[start:token.start()]
            start = None


def names(text: str) -> list[str]:
    """Each word and operator that could name an object, also those in strings, which may be code."""
    return list(dict.fromkeys(re.findall(r"\w+|[-+*/<>=~!@#%^&|`?]+", text.lower())))


def clauses(query: str) -> Clauses:
    query = query.strip().rstrip(";")
    depth, ordered, previous, outermost = 0, False, "", []
    for token in tokens(query):
        word = token[0].lower()
        depth += (word == "(") - (word == ")")
        if depth == 0:
            outermost.append(token)
            ordered |= (previous, word) == ("order", "by")
            if word in ("limit", "offset", "fetch") and previous not in ("as", "."):
                return Clauses(query[:token.start()], query[token.start():], ordered)
        previous = word
    if len(outermost) == 1 and query.startswith("("):
        return clauses(query[1:outermost[0].start()])
    return Clauses(query, "", ordered)
