"""Inserts numbered rows through one Python driver until the file $STOP_FILE exists, and prints their number.

Any error ends the program.
Usage: writers.py DRIVER FILE
"""

import asyncio
import os
import re
import sys
import time
from pathlib import Path

PAUSE_S = 0.03
INSERT = "INSERT INTO written (writer, n) VALUES (%s, %s)"


def numbers():
    n = 0
    while not os.path.exists(os.environ["STOP_FILE"]):
        time.sleep(PAUSE_S)
        n += 1
        yield n
    print(f"rows: {n}")


def psycopg(text):
    import psycopg

    with psycopg.connect(text, autocommit=True, channel_binding="require") as connection:
        connection.execute("SELECT set_config(%s, %s, false)", ["app.tenant_id", "psycopg"])
        for n in numbers():
            with connection.transaction() if n % 2 else connection.pipeline():
                connection.execute(INSERT, ["psycopg", n])


def asyncpg(text):
    import asyncpg

    async def write():
        connection = await asyncpg.connect(text)
        await connection.execute("SET app.tenant_id = 'asyncpg'")
        insert = await connection.prepare("INSERT INTO written (writer, n) VALUES ($1, $2)")
        for n in numbers():
            await insert.fetch("asyncpg", n)
        await connection.close()

    asyncio.run(write())


def sqlalchemy(text):
    import sqlalchemy

    # A second connection would lack the setting, so its insert would fail.
    engine = sqlalchemy.create_engine(text)
    with engine.begin() as connection:
        connection.exec_driver_sql("SET app.tenant_id = 'sqlalchemy'")
    written = sqlalchemy.table("written", sqlalchemy.column("writer"), sqlalchemy.column("n"))
    for n in numbers():
        with engine.begin() as connection:
            connection.execute(written.insert().values(writer="sqlalchemy", n=n))


def django(text):
    from django.conf import settings
    from django.db import connection, transaction

    saved = {}
    exec(text, saved)
    settings.configure(DATABASES=saved["DATABASES"])
    with connection.cursor() as cursor:
        cursor.execute("SET app.tenant_id = 'django'")
    for n in numbers():
        with transaction.atomic(), connection.cursor() as cursor:
            cursor.execute(INSERT, ["django", n])


def listener(text):
    """Sends a notification with each row, and listens through another gateway."""
    import psycopg

    without_first_host = re.sub(r"^host=[^,]*,", "host=", text)
    with (
        psycopg.connect(text, autocommit=True) as sender,
        psycopg.connect(without_first_host, autocommit=True) as hearer,
    ):
        hearer.execute("LISTEN numbers")
        sender.execute("SET app.tenant_id = 'listener'")
        for n in numbers():
            sender.execute(INSERT + " RETURNING pg_notify('numbers', n::text)", ["listener", n])
            heard = [notification.payload for notification in hearer.notifies(timeout=30, stop_after=1)]
            if heard != [str(n)]:
                sys.exit(f"expected notification {n}, heard {heard}")


if __name__ == "__main__":
    name, path = sys.argv[1:]
    drivers = {driver.__name__: driver for driver in [psycopg, asyncpg, sqlalchemy, django, listener]}
    drivers[name](Path(path).read_text(encoding="utf-8").strip())
