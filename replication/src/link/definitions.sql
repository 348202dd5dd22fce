-- Each part of a database's schema: a name, a definition, and the xmin of the one catalog row that holds the definition, if there is one.
-- A definition is NULL if the session may not read it. A line that ends in "-- N.." needs Postgres N or later.
WITH %ROLE_NAMES%,
schemas AS (SELECT oid, nspname, nspowner, nspacl FROM pg_namespace WHERE nspname !~ '^(pg_|information_schema$|pgstead_link_)'),
-- pgstead creates this extension and its schema on each side when it first reads the statements there.
extensions AS (SELECT * FROM pg_extension
  WHERE (current_database(), extnamespace::regnamespace::text, extname) <> ('postgres', 'pgstead', 'pg_stat_statements')),
members AS (SELECT classid, objid, extname FROM pg_depend JOIN pg_extension e ON e.oid = refobjid WHERE deptype = 'e'),
-- Postgres or an extension creates these together with another object.
implied AS (SELECT classid, objid FROM pg_depend WHERE deptype IN ('e', 'i') AND objsubid = 0 AND objid >= 16384),
relations AS (SELECT * FROM pg_class WHERE relnamespace IN (SELECT oid FROM schemas) AND relkind NOT IN ('i', 'I')),
c AS (SELECT * FROM relations WHERE oid NOT IN (SELECT objid FROM members WHERE classid = 'pg_class'::regclass)),
functions AS (SELECT p.xmin, p.* FROM pg_proc p WHERE pronamespace IN (SELECT oid FROM schemas)
  AND oid NOT IN (SELECT objid FROM implied WHERE classid = 'pg_proc'::regclass)),
types AS (SELECT * FROM pg_type WHERE typnamespace IN (SELECT oid FROM schemas)
  AND oid NOT IN (SELECT objid FROM members WHERE classid = 'pg_type'::regclass)
  AND (oid NOT IN (SELECT objid FROM implied WHERE classid = 'pg_type'::regclass) OR typacl IS NOT NULL) AND typtype <> 'm'),
-- The rows of the catalogs that are compared by their columns.
plain AS (SELECT * FROM (%PLAIN_ROWS%) found (classid, objid, fields)
  WHERE (classid, objid) NOT IN (SELECT classid, objid FROM implied))

SELECT format('schema %s', nspname), concat(%ROLE(nspowner)%, %ACCESS(coalesce(nspacl, acldefault('n', nspowner)))%,
    obj_description(oid, 'pg_namespace')), NULL::xid FROM schemas WHERE (current_database(), nspname) <> ('postgres', 'pgstead')

UNION ALL SELECT format('relation %s', oid::regclass), concat_ws(' ', relkind, relpersistence, relrowsecurity, relreplident, reloftype::regtype,
    %ROLE(relowner)%, %ACCESS(coalesce(relacl, acldefault(CASE relkind WHEN 'S' THEN 's' ELSE 'r' END::"char", relowner)))%,
    ARRAY(SELECT unnest(reloptions) ORDER BY 1), ARRAY(SELECT unnest(t.reloptions) FROM pg_class t WHERE t.oid = c.reltoastrelid ORDER BY 1),
    (SELECT amname FROM pg_am WHERE oid = relam), ARRAY(SELECT inhparent::regclass FROM pg_inherits WHERE inhrelid = c.oid ORDER BY inhseqno),
    CASE relkind WHEN 'p' THEN pg_get_partkeydef(oid) END, pg_get_expr(relpartbound, oid),
    (SELECT ROW(srvname, ftoptions) FROM pg_foreign_table JOIN pg_foreign_server s ON s.oid = ftserver WHERE ftrelid = c.oid)), NULL FROM c
UNION ALL SELECT format('sequence %s', seqrelid::regclass), concat(ROW(seqtypid::regtype, seqstart, seqincrement, seqmin, seqmax, seqcache, seqcycle),
    (SELECT min((pg_identify_object(refclassid, refobjid, refobjsubid)).identity) FROM pg_depend WHERE classid = 'pg_class'::regclass AND objid = seqrelid
      AND deptype IN ('a', 'i'))), NULL FROM pg_sequence WHERE seqrelid IN (SELECT oid FROM c)
UNION ALL SELECT format('privilege MAINTAIN of %s on %s', %ROLE(grantee)%, oid::regclass), '', NULL FROM c, aclexplode(nullif(relacl, '{}'))
  WHERE privilege_type = 'MAINTAIN' AND grantee <> relowner
UNION ALL SELECT format('forced row security on %s', oid::regclass), '', NULL FROM c WHERE relforcerowsecurity
-- Recent minor versions, such as 17.12, give each new column the option pg_attver, with another value on each server.
UNION ALL SELECT format('column %s %s of %s', attname, format_type(atttypid, atttypmod), attrelid::regclass), concat_ws(' ', attnotnull,
    attidentity, attgenerated, attstorage, nullif(attstattarget, -1),
    (SELECT array_agg(item) FROM unnest(attoptions) item WHERE item !~ '^pg_attver='), attfdwoptions,
    nullif(attcompression, ''), -- 14..
    CASE WHEN attcollation NOT IN (0, 100) THEN (pg_identify_object('pg_collation'::regclass, attcollation, 0)).identity END,
    CASE WHEN attacl IS NOT NULL THEN %ACCESS(attacl)% END), a.xmin
  FROM c JOIN pg_attribute a ON attrelid = c.oid WHERE attnum > 0 AND NOT attisdropped AND relkind <> 'S'
-- A dump puts inherited columns first.
UNION ALL SELECT format('the order of the columns of %s', oid::regclass),
    ARRAY(SELECT attname FROM pg_attribute WHERE attrelid = c.oid AND attnum > 0 AND NOT attisdropped ORDER BY attnum)::text, NULL
  FROM c WHERE relkind IN ('r', 'p', 'c', 'f') AND oid NOT IN (SELECT inhrelid FROM pg_inherits)
UNION ALL SELECT format('the default of column %s of %s', attname, adrelid::regclass), pg_get_expr(adbin, adrelid), d.xmin
  FROM pg_attrdef d JOIN pg_attribute ON (attrelid, attnum) = (adrelid, adnum) WHERE adrelid IN (SELECT oid FROM c)
UNION ALL SELECT format('index %s', indexrelid::regclass), pg_get_indexdef(indexrelid) || ROW(indisclustered, indisreplident,
    ARRAY(SELECT nullif(attstattarget, -1) FROM pg_attribute WHERE attrelid = indexrelid ORDER BY attnum)), NULL
  FROM pg_index WHERE indrelid IN (SELECT oid FROM c) AND indisvalid
UNION ALL SELECT format('constraint %s on %s', conname, CASE conrelid WHEN 0 THEN contypid::regtype::text ELSE conrelid::regclass::text END),
    pg_get_constraintdef(oid), xmin FROM pg_constraint WHERE contype <> 'n' AND coninhcount = 0 AND conparentid = 0
    AND (conrelid IN (SELECT oid FROM c) OR contypid IN (SELECT oid FROM types))
UNION ALL SELECT format('trigger %s on %s', tgname, tgrelid::regclass), concat(tgenabled, pg_get_triggerdef(oid)), xmin FROM pg_trigger
  WHERE tgrelid IN (SELECT oid FROM c) AND (NOT tgisinternal OR tgconstraint = 0)
UNION ALL SELECT format('policy %s on %s', polname, polrelid::regclass), concat_ws(' ', polcmd, polpermissive,
    ARRAY(SELECT name COLLATE "C" FROM names WHERE id = ANY (polroles) ORDER BY 1), pg_get_expr(polqual, polrelid), 'check',
    pg_get_expr(polwithcheck, polrelid)), xmin FROM pg_policy WHERE polrelid IN (SELECT oid FROM c)
UNION ALL SELECT format('view %s', ev_class::regclass), pg_get_viewdef(ev_class), xmin FROM pg_rewrite
  WHERE ev_class IN (SELECT oid FROM c) AND rulename = '_RETURN'
UNION ALL SELECT format('rule %s on %s', rulename, ev_class::regclass), concat(ev_enabled, pg_get_ruledef(oid)), xmin FROM pg_rewrite
  WHERE ev_class IN (SELECT oid FROM c) AND rulename <> '_RETURN'
UNION ALL SELECT format('statistics %s.%I', stxnamespace::regnamespace, stxname), concat(%ROLE(stxowner)%, pg_get_statisticsobjdef(oid),
    nullif(to_jsonb(s) ->> 'stxstattarget', '-1')), xmin FROM pg_statistic_ext s WHERE stxrelid IN (SELECT oid FROM c)

UNION ALL SELECT format('function %s', oid::regprocedure), concat(%ROLE(proowner)%, %ACCESS(coalesce(proacl, acldefault('f', proowner)))%, CASE
    WHEN prokind = 'a' THEN (SELECT concat(to_jsonb(a) - ARRAY['aggsortop', 'aggtranstype', 'aggmtranstype'], aggsortop::regoperator,
      aggtranstype::regtype, aggmtranstype::regtype, proparallel) FROM pg_aggregate a WHERE aggfnoid = p.oid)
    WHEN proconfig::text ~ '[{,]"?search_path=' THEN regexp_replace(pg_get_functiondef(oid), '\n SET search_path [^\n]*', '')
    ELSE pg_get_functiondef(oid) END), xmin FROM functions p
UNION ALL SELECT format('the search_path of %s', oid::regprocedure), setting, NULL FROM functions, unnest(proconfig) setting
  WHERE setting ~ '^search_path='
UNION ALL SELECT format('type %s', oid::regtype), concat_ws(' ', typtype, typnotnull, %ROLE(typowner)%,
    %ACCESS(coalesce(typacl, acldefault('T', typowner)))%, CASE WHEN typtype = 'd' THEN format_type(typbasetype, typtypmod) END,
    coalesce(pg_get_expr(typdefaultbin, 0), typdefault),
    CASE WHEN typcollation NOT IN (0, 100) THEN (pg_identify_object('pg_collation'::regclass, typcollation, 0)).identity END,
    CASE typtype WHEN 'b' THEN ROW(typlen, typstorage, typcategory, typinput, typoutput, typreceive, typsend, typmodin, typmodout, typanalyze) END,
    (SELECT ROW(rngsubtype::regtype, rngcanonical, rngsubdiff, (SELECT opcname FROM pg_opclass WHERE oid = rngsubopc)) FROM pg_range
      WHERE rngtypid = t.oid),
    ARRAY(SELECT enumlabel FROM pg_enum WHERE enumtypid = t.oid ORDER BY enumsortorder)), NULL FROM types t
UNION ALL SELECT format('collation %s.%I', collnamespace::regnamespace, collname), concat_ws(' ', %ROLE(collowner)%, collprovider, collisdeterministic,
    coalesce(fields ->> 'colllocale', fields ->> 'colliculocale', collcollate), CASE collprovider WHEN 'c' THEN collctype END,
    fields ->> 'collicurules'), NULL FROM pg_collation k, to_jsonb(k) fields
  WHERE collnamespace IN (SELECT oid FROM schemas) AND oid NOT IN (SELECT objid FROM implied WHERE classid = 'pg_collation'::regclass)
UNION ALL SELECT format('operator family %s', (pg_identify_object(tableoid, oid, 0)).identity), concat(%ROLE(opfowner)%,
    ARRAY(SELECT concat(amopstrategy, amoppurpose, amopopr::regoperator) COLLATE "C" FROM pg_amop WHERE amopfamily = f.oid ORDER BY 1),
    ARRAY(SELECT concat(amprocnum, amproclefttype::regtype, amprocrighttype::regtype, amproc::regprocedure) COLLATE "C" FROM pg_amproc
      WHERE amprocfamily = f.oid ORDER BY 1)), NULL FROM pg_opfamily f
  WHERE opfnamespace IN (SELECT oid FROM schemas) AND oid NOT IN (SELECT objid FROM implied WHERE classid = 'pg_opfamily'::regclass)
-- An OID below 10000 means the same on every server. The dependencies name the objects behind all others.
UNION ALL SELECT (SELECT type || ' ' || replace(identity, ' on language ', ' language ') FROM pg_identify_object(classid, objid, 0)), concat(
    ARRAY(SELECT key || CASE
        WHEN key ~ 'owner$' THEN %ROLE((value #>> '{}')::oid)%
        WHEN key ~ 'acl$' THEN %ACCESS((SELECT array_agg(item::aclitem) FROM jsonb_array_elements_text(nullif(value, 'null')) item))%
        WHEN atttypid <> 'oid'::regtype OR value #>> '{}' ~ '^\d{1,4}$' THEN value::text END COLLATE "C"
      FROM jsonb_each(fields) JOIN pg_attribute ON attrelid = classid AND attname = key WHERE key !~ 'namespace$' ORDER BY 1),
    ARRAY(SELECT DISTINCT (pg_identify_object(refclassid, refobjid, refobjsubid)).identity COLLATE "C" FROM pg_depend d
      WHERE (d.classid, d.objid) = (o.classid, o.objid) AND refobjid >= 16384 AND refclassid <> 'pg_namespace'::regclass ORDER BY 1),
    ARRAY(SELECT ROW(maptokentype, mapdict::regdictionary) FROM pg_ts_config_map WHERE classid = 'pg_ts_config'::regclass AND mapcfg = objid
      ORDER BY maptokentype, mapseqno)), NULL FROM plain o
UNION ALL SELECT format('user mapping for %s on server %s', %ROLE(umuser)%, srvname),
    CASE WHEN NOT (%IS_HIDDEN_MAPPING%) THEN ARRAY(SELECT unnest(umoptions) COLLATE "C" ORDER BY 1)::text END, NULL FROM pg_user_mappings m

-- The link sets the comment of a check that is NOT VALID itself, when it restores that check.
UNION ALL SELECT format('the comment on %s %s', type, identity), description, NULL FROM pg_description, pg_identify_object(classoid, objoid, objsubid)
  WHERE objoid >= 16384 AND classoid::regclass NOT IN ('pg_largeobject', 'pg_extension', 'pg_namespace', 'pg_publication', 'pg_subscription')
    AND (classoid, objoid) NOT IN (SELECT classid, objid FROM members) AND (schema IS NULL OR schema !~ '^(pg_|information_schema$)')
    AND identity !~ ' on pg_temp' AND (classoid, objoid) NOT IN (SELECT tableoid, oid FROM pg_constraint WHERE contype = 'c' AND NOT convalidated)
UNION ALL SELECT format('the default privileges of %s for objects of type %s in schema %s', %ROLE(defaclrole)%, defaclobjtype,
    defaclnamespace::regnamespace), %ACCESS(defaclacl)%, NULL FROM pg_default_acl
-- Only the differences from the first privileges count, as in a dump.
UNION ALL SELECT 'the set of privileges on built-in objects and on members of extensions', ARRAY(
    SELECT concat(label, %ACCESS((SELECT array_agg(item) FROM unnest(acl) item WHERE NOT item = ANY (first) AND item::text !~ ('^' || owner::regrole || '=')))%,
      %ACCESS((SELECT array_agg(item) FROM unnest(first) item WHERE NOT item = ANY (acl) AND item::text !~ ('^' || owner::regrole || '=')))%) COLLATE "C" AS line
    FROM (SELECT tableoid, oid, oid::regprocedure::text, proowner, proacl, acldefault('f', proowner), pronamespace FROM pg_proc WHERE proacl IS NOT NULL
      UNION ALL SELECT tableoid, oid, oid::regclass::text, relowner, relacl, acldefault('r', relowner), relnamespace FROM pg_class WHERE relacl IS NOT NULL
    ) o (classid, objid, label, owner, acl, usual, namespace) LEFT JOIN pg_init_privs ON (classoid, objoid, objsubid) = (classid, objid, 0),
      coalesce(initprivs, usual) first
    WHERE (namespace = 'pg_catalog'::regnamespace OR (classid, objid) IN (SELECT classid, objid FROM members))
      AND EXISTS (SELECT FROM unnest(acl || first) item WHERE (item = ANY (acl)) <> (item = ANY (first))
        AND item::text !~ ('^(pgstead_[^=]*|' || owner::regrole || ')=')) ORDER BY 1)::text, NULL
UNION ALL SELECT format('privilege on parameter %s: %s for %s', parname, privilege_type, name), is_grantable::text, NULL -- 15..
  FROM pg_parameter_acl, aclexplode(paracl) JOIN names ON id = grantee WHERE grantee <> 10 AND name !~ '^pgstead_' -- 15..

UNION ALL SELECT format('extension %s', extname), concat(extnamespace::regnamespace), NULL FROM extensions
UNION ALL SELECT format('extension %s: its version', extname), concat(extversion, ARRAY(
    SELECT (pg_identify_object(classid, objid, 0)).identity COLLATE "C" FROM members m WHERE m.extname = e.extname
      AND classid::regclass NOT IN ('pg_class', 'pg_type') ORDER BY 1)), NULL FROM extensions e WHERE %FOLLOWS_EXTENSIONS%
UNION ALL SELECT format('extension %s: relation %s', extname, oid::regclass), concat(relrowsecurity,
    ARRAY(SELECT ROW(attname, format_type(atttypid, atttypmod), attnotnull) FROM pg_attribute WHERE attrelid = r.oid AND attnum > 0
      AND NOT attisdropped ORDER BY attnum),
    ARRAY(SELECT pg_get_indexdef(indexrelid) COLLATE "C" FROM pg_index WHERE indrelid = r.oid AND indisvalid ORDER BY 1),
    ARRAY(SELECT conname FROM pg_constraint WHERE conrelid = r.oid AND convalidated AND contype <> 'n' ORDER BY 1),
    ARRAY(SELECT tgname FROM pg_trigger WHERE tgrelid = r.oid AND NOT tgisinternal ORDER BY 1),
    ARRAY(SELECT polname FROM pg_policy WHERE polrelid = r.oid ORDER BY 1)), NULL
  FROM relations r JOIN members ON (classid, objid) = ('pg_class'::regclass, r.oid) WHERE relkind IN ('r', 'p', 'm', 'S')

UNION ALL SELECT format('publication %s', pubname), concat_ws(' ', puballtables, pubinsert, pubupdate, pubdelete, pubtruncate,
    nullif(pubviaroot, false), -- 13..
    (SELECT array_agg(pnnspid::regnamespace::text COLLATE "C" ORDER BY pnnspid::regnamespace::text COLLATE "C") FROM pg_publication_namespace WHERE pnpubid = p.oid), -- 15..
    ARRAY(SELECT concat(prrelid::regclass
      , pg_get_expr(prqual, prrelid), (SELECT array_agg(attname ORDER BY attname) FROM pg_attribute WHERE attrelid = prrelid AND attnum = ANY (prattrs)) -- 15..
      ) COLLATE "C" FROM pg_publication_rel WHERE prpubid = p.oid ORDER BY 1)), NULL FROM pg_publication p WHERE pubname !~ '^pgstead_link_'
UNION ALL SELECT format('subscription %s', subname), '', NULL FROM pg_subscription
  WHERE subdbid = (SELECT oid FROM pg_database WHERE datname = current_database()) AND subname !~ '^pgstead_link_'
UNION ALL SELECT format('security label of %s on %s %s', provider, type, identity), label, NULL FROM pg_seclabel, pg_identify_object(classoid, objoid, objsubid)
  WHERE (classoid, objoid) NOT IN (SELECT classid, objid FROM members)
