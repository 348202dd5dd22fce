//! Draws a filled schema with many kinds of objects, and an accident that happens to it.

use crate::support::Random;

/// Every schema has these. `{rows}` is the number of members.
const BASE: &str = "create extension lo; set role app; create schema util; grant usage on schema util, public to clerk;
    create type util.tier as enum ('free', 'gold'); create domain util.amount as numeric(10, 2) check (value >= 0);
    create function util.ok(text) returns bool immutable return $1 like '%@%';
    create function util.norm(text) returns text immutable return lower($1);
    create table org (id serial primary key, name text not null unique, kind varchar(9) default 'shop' check (kind in ('shop', 'club')));
    create table member (id int generated always as identity primary key, org int not null references org on delete cascade on update cascade,
        mail text check (util.ok(mail)), tier util.tier not null default 'free', price numeric(10, 2), is_paid bool, code char(4), tags text[],
        facts jsonb, seen timestamptz, ratio float8, photo bytea, version int not null default 0, note text);
    create table payment (id int, day int, member int references member on delete cascade, sum util.amount, primary key (id, day)) partition by range (day);
    create table payment_early partition of payment for values from (0) to (15);
    create table payment_late partition of payment default;
    create table refund (id int primary key, payment int, day int, foreign key (payment, day) references payment on delete cascade on update cascade);
    create table docs (id int primary key, body lo);
    create trigger manage before update or delete on docs for each row execute function lo_manage(body);
    create table visits (page text, count int);
    create table counter (id int primary key, n int);
    insert into org (name) select 'org ' || n from generate_series(1, 40) n;
    insert into member (org, mail, tier, price, is_paid, code, tags, facts, seen, ratio, photo, note)
        select 1 + n % 40, 'M' || n || '@x', (enum_range(null::util.tier))[1 + n % 2], n / 7.0, nullif(n % 3, 0) = 1, 'c', array['a b', null, n::text],
            json_build_object('n', n), timestamptz '2026-03-29 00:30+00' + n * interval '1 min', 1.0 / n, sha256(n::text::bytea),
            case when n % 97 = 0 then (select string_agg(md5((n * m)::text), '') from generate_series(1, 300) m) when n % 5 > 0 then E'tab\\t\\\\N ü ' || n end
        from generate_series(1, {rows}) n;
    insert into payment select id, id % 30, id, id from member; insert into refund select id, id, day from payment where id % 4 = 0;
    insert into docs select n, lo_from_bytea(70000 + n, repeat(n::text, 3000)::bytea) from generate_series(1, 12) n;
    insert into visits select 'page ' || n % 9, n % 2 from generate_series(1, 40) n; insert into counter select generate_series(0, 49), 0";

/// A schema has about half of these.
const FEATURES: [&str; 17] = [
    "create index on member (util.norm(mail))",
    "create index on payment (member); create index on member (org) where is_paid",
    "alter table member add lowered text generated always as (util.norm(mail)) stored",
    "create view golden as select id, mail, tier from member where tier = 'gold'; create view best as select min(id) from golden; grant select on golden to clerk",
    "create view sums as select member, sum(sum) from payment group by 1; comment on view sums is 'by member'",
    "create materialized view names as select name from org where id <= 40; create unique index on names (name)",
    "alter table member enable row level security; create policy own on member to clerk using (org = 1)",
    "alter table org enable row level security, force row level security; create policy all_rows on org using (true)",
    "create function stamp() returns trigger language plpgsql as 'begin new.version = old.version + 1; return new; end';
     create trigger stamp before update on member for each row execute function stamp()",
    "create table audit (member int, what text, version int, primary key (member, what, version));
     create function audit() returns trigger language plpgsql as
       'begin insert into public.audit values (old.id, tg_op, old.version) on conflict do nothing; return null; end';
     create trigger audit after update or delete on member for each row execute function audit(); alter table member enable always trigger audit",
    "grant select, update (name) on org to clerk; grant usage on org_id_seq to clerk; grant select on member, payment to clerk with grant option",
    "comment on table member is E'it''s;\\nours'; comment on column member.mail is 'as typed'; comment on constraint org_name_key on org is 'one each'",
    "alter table member add unique (mail) deferrable initially deferred; create statistics by_org on org, is_paid from member",
    "create table \"Ödd; \"\"name'\" (\"a b\" text, n int, org int references org on delete cascade on update cascade, primary key (\"a b\", n));
     insert into \"Ödd; \"\"name'\" select 'k' || id % 3, id, id from org",
    "create table vip (id int primary key, boss int references vip, org int references org on delete cascade on update cascade) with (fillfactor = 80);
     create table retired (primary key (id)) inherits (vip); insert into vip select id, null, id from org; insert into retired values (1, 1, 1)",
    "create rule quiet as on delete to counter do instead nothing; alter default privileges in schema public grant select on tables to clerk",
    "grant select on large object 70001 to clerk; revoke execute on function util.norm from public; create sequence util.tickets start 7",
];

/// Stands for the script that `pg_dump --clean` writes, without rows or with older ones.
pub const CLEAN_SCHEMA: &str = "--clean --schema-only";
pub const CLEAN_DATA: &str = "--clean";

/// Each line of an accident is a transaction. The second text recovers the same by name, if that can be done.
const ACCIDENTS: [(&str, &str); 22] = [
    ("delete from member", ""),
    ("delete from org where id % 3 > 0", ""),
    ("update member set note = 'oops', price = 0", ""),
    ("update org set id = id + 500 where id <= 40", ""),
    ("update payment set day = 29 - day", ""),
    ("update member set mail = 'x@y' where id = 5", ""),
    ("delete from payment_late\ndelete from payment_early\ndelete from member where id % 3 > 0", ""),
    ("truncate org restart identity cascade", ""),
    ("truncate payment cascade\ndrop table payment cascade", ""),
    ("truncate member cascade; insert into member (org, mail) values (1, 'seed@x')", ""),
    ("drop table member cascade", "--table member --before-drop"),
    ("drop table payment_early cascade", "--table payment_early --before-drop"),
    ("drop schema util cascade", ""),
    ("drop schema public cascade; create schema public", ""),
    (CLEAN_SCHEMA, ""),
    (CLEAN_DATA, ""),
    ("alter table member drop note", ""),
    ("alter table member alter price type int", ""),
    (
        "alter table member drop constraint member_pkey cascade\nalter table org alter kind drop default, drop constraint org_kind_check",
        "",
    ),
    ("drop function util.ok, util.norm cascade\nrevoke all on org, member from clerk cascade", ""),
    ("delete from docs", ""),
    ("delete from visits", ""),
];

pub struct Drawn {
    pub schema: String,
    pub accident: &'static str,
    pub by_name: &'static str,
    /// Later work touches rows of the accident.
    pub clashes: bool,
}

/// Consecutive seeds have different accidents.
pub fn draw(seed: u64) -> Drawn {
    let mut random = Random(seed.wrapping_mul(0x9e37_79b9_7f4a_7c15));
    let mut schema = BASE.replace("{rows}", &(100 + random.below(500)).to_string());
    schema.extend(FEATURES.iter().filter(|_| random.below(2) == 0).map(|feature| format!("; {feature}")));
    let (accident, by_name) = ACCIDENTS[seed as usize % ACCIDENTS.len()];
    Drawn { schema, accident, by_name: if random.below(2) == 0 { by_name } else { "" }, clashes: random.below(10) == 0 }
}
