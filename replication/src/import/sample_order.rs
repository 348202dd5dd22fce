//! Sorts a fixed list of strings, so that two servers can be compared. Equal names and versions of a locale do not prove an equal order.

/// Letters of several scripts, ligatures, combining marks, spaces, and code points on both sides of U+FFFF. C libraries and their
/// versions disagree about these.
const UNICODE: &str = "160, 173, 196, 197, 198, 209, 214, 223, 228, 229, 231, 233, 241, 246, 248, 252, 269, 304, 305, 322, 339, 769, 776, 913, \
    945, 962, 1025, 1040, 1072, 1105, 1488, 1575, 2325, 3585, 3648, 8203, 8211, 8217, 8364, 12354, 12450, 19968, 20013, 44032, 57344, \
    64257, 65313, 65533, 66560, 128512, 131072";

/// An expression for the hash of the list in the order of `collation`, which is a quoted name. It has no line break.
pub fn hash_of_order(collation: &str, has_unicode: bool) -> String {
    let more = if has_unicode { UNICODE } else { "" };
    format!(
        "(WITH letters AS (SELECT chr(code) AS letter FROM unnest(ARRAY(SELECT generate_series(32, 126)) || ARRAY[{more}]::int[]) code) \
         SELECT md5(string_agg(word, '' ORDER BY word COLLATE {collation}, word COLLATE \"C\")) FROM letters, \
         unnest(ARRAY['%s', '%sa', '%sB', '%sh', '%s1', 'a%s', 'a%sb', 'A%sa', '1%s1', '1%s10']) pattern, format(pattern, letter) word)"
    )
}
