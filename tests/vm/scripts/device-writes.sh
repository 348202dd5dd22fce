# shellcheck shell=bash
# Sourced by bench-volumes.sh: counts the writes, sectors and flushes that Postgres' work causes on a disk.
# Emulation changes how long a request takes. It changes their number only through the timers of the journal and the pool.

# A small commit writes about 500 bytes of WAL. Together they cross about 16 chunks of 64 KiB.
small_commits=2000 small_row_bytes=400
# A large commit writes a page of WAL, like a commit with a full-page image.
large_commits=500 large_row_bytes=8000
load_megabytes=64

counted_sql() { psql -qAt -v ON_ERROR_STOP=1 -h /tmp -p 5504 -U postgres "${@/#/--command=}" postgres >/dev/null; }
# One client commits $1 rows of $2 bytes. The loop runs in the server, and each commit waits for its flush.
commits() {
    counted_sql "DO \$\$ BEGIN FOR n IN 1..$1 LOOP INSERT INTO counted VALUES (repeat('x', $2)); COMMIT; END LOOP; END \$\$"
}
# The commit after the switch creates the next segment, unless a recycled one is ready.
next_segment() { counted_sql "SELECT pg_switch_wal()" "INSERT INTO counted VALUES ('')"; }
bulk_load() {
    counted_sql "CREATE TABLE loaded AS SELECT repeat('x', 1000) FROM generate_series(1, $load_megabytes * 1000)" CHECKPOINT
}
# Changes 128 pages that are 512 KiB apart.
scattered_changes() {
    counted_sql "DELETE FROM loaded WHERE ctid = ANY (ARRAY(SELECT format('(%s,1)', n * 64)::tid FROM generate_series(1, 128) n))" \
        CHECKPOINT
}

# Reports the requests that the disk $1 completes during the command after $2, under the name $2.
count() {
    local stat=/sys/block/$1/stat name=$2 before after
    shift 2
    sync
    read -ra before <"$stat"
    "$@"
    read -ra after <"$stat"
    # The fields are in the kernel's Documentation/block/stat.rst. A flush without data also counts as a write there.
    told "writes_$name" $((after[4] - before[4])) requests
    told "written_$name" $(((after[6] - before[6]) / 2)) KiB
    told "flushes_$name" $((after[15] - before[15])) requests
}

# Counts each kind of work on the empty file system at /mnt/$1, which is on the disk $2. The command after these takes a snapshot.
count_writes() {
    local kind=$1 disk=$2 data=/mnt/$1/counted
    shift 2
    [ -d /tmp/initialised ] || as_postgres initdb -D /tmp/initialised -N >/dev/null
    cp -a /tmp/initialised "$data"
    printf '%s\n' "port = 5504" "unix_socket_directories = '/tmp'" "listen_addresses = ''" "autovacuum = off" \
        "checkpoint_timeout = 1h" >>"$data/postgresql.conf"
    as_postgres pg_ctl -s -w -D "$data" -l /tmp/counted.log start
    counted_sql "CREATE TABLE counted (text text)" "ALTER TABLE counted ALTER text SET STORAGE PLAIN"

    count "$disk" "segment_$kind" next_segment
    count "$disk" "fresh_$kind" commits $small_commits $small_row_bytes
    count "$disk" "load_$kind" bulk_load
    # The load's checkpoint has recycled its segments.
    next_segment
    count "$disk" "recycled_$kind" commits $small_commits $small_row_bytes
    sync
    "$@"
    count "$disk" "snapshot_$kind" commits $small_commits $small_row_bytes
    count "$disk" "snapshot_large_$kind" commits $large_commits $large_row_bytes
    counted_sql CHECKPOINT
    count "$disk" "snapshot_pages_$kind" scattered_changes

    as_postgres pg_ctl -s -w -m immediate -D "$data" stop
}
