"""Other constants for the TPC queries whose own select nothing from the few rows of the default scale."""

from session import Failed

# For each query, pairs of old and new text. They apply in order, each wherever its old text occurs.
REPLACEMENTS: dict[str, dict[int, list[tuple[str, str]]]] = {
    "tpcds": {
        4: [("2001", "2000")],
        8: [("'24128'", "'31289'"), ("'76232'", "'31711'"), ("> 10", "> 5")],
        24: [("s_market_id=8", "s_market_id=2"), ("'peach'", "'pale'")],
        25: [("2001", "1998")],
        29: [("1999", "2000")],
        32: [("= 977", "= 46")],
        37: [("677", "168"), ("940", "647"), ("694", "70"), ("808", "73")],
        41: [("738", "841")],
        44: [("ss_store_sk = 4", "ss_store_sk = 1")],
        54: [("'Women'", "'Men'"), ("'maternity'", "'shirts'"), ("1998", "1999"), ("d_moy = 12", "d_moy = 10")],
        58: [("2000-01-03", "2000-12-17"), ("0.9 *", "0.7 *"), ("1.1 *", "1.3 *")],
        64: [("64", "7")],
        65: [("0.1 *", "0.7 *")],
        73: [("1 AND 5", "1 AND 10")],
        82: [("129", "168"), ("270", "647"), ("821", "70"), ("423", "73")],
        83: [("2000-06-30", "1999-12-10"), ("2000-09-27", "1999-12-27"), ("2000-11-17", "1999-11-17")],
        85: [("'College'", "'Primary'"), ("'IN'", "'TX'"), ("'OH'", "'SD'"), ("'AR'", "'MI'")],
        88: [("'ese'", "'ought'")],
        90: [("5000 AND 5200", "2500 AND 2700")],
        91: [("1998", "2002"), ("= -7", "= -6")],
        92: [("= 350", "= 46")],
        93: [("'reason 28'", "'Stopped working'")],
        94: [("'IL'", "'TX'"), ("'pri'", "'ese'")],
        95: [("'IL'", "'TX'"), ("'pri'", "'ese'")],
        96: [("'ese'", "'ought'")],
    },
}


def substitute(benchmark: str, number: int, text: str) -> str:
    for old, new in REPLACEMENTS.get(benchmark, {}).get(number, []):
        if old not in text:
            raise Failed(f"query {number} of {benchmark} has no {old!r} to replace")
        text = text.replace(old, new)
    return text
