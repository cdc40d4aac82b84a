//! The keywords of CQL, and which of them cannot be names.

macro_rules! keywords {
    (reserved { $($reserved:ident $reserved_text:literal)* } free { $($free:ident $free_text:literal)* }) => {
        /// A word with a meaning of its own.
        #[derive(Clone, Copy, PartialEq, Eq, Debug)]
        pub enum Keyword { $($reserved,)* $($free,)* }

        /// Every keyword in the order of the enum, with its text in capitals.
        const KEYWORDS: &[(Keyword, &str)] =
            &[$((Keyword::$reserved, $reserved_text),)* $((Keyword::$free, $free_text),)*];
        const RESERVED_COUNT: usize = [$($reserved_text),*].len();
    };
}

keywords! {
    reserved {
        Add "ADD" Allow "ALLOW" Alter "ALTER" And "AND" Apply "APPLY" Asc "ASC" Authorize "AUTHORIZE" Batch "BATCH"
        Begin "BEGIN" By "BY" ColumnFamily "COLUMNFAMILY" Create "CREATE" Delete "DELETE" Desc "DESC"
        Describe "DESCRIBE" Drop "DROP" Entries "ENTRIES" Execute "EXECUTE" False "FALSE" From "FROM" Full "FULL"
        Grant "GRANT" If "IF" In "IN" Index "INDEX" Infinity "INFINITY" Insert "INSERT" Into "INTO" Is "IS"
        Keyspace "KEYSPACE" Limit "LIMIT" Materialized "MATERIALIZED" Modify "MODIFY" Nan "NAN"
        NoRecursive "NORECURSIVE" Not "NOT" Null "NULL" Of "OF" On "ON" Or "OR" Order "ORDER" Primary "PRIMARY"
        Rename "RENAME" Revoke "REVOKE" Schema "SCHEMA" Select "SELECT" Set "SET" Table "TABLE" To "TO" Token "TOKEN"
        True "TRUE" Truncate "TRUNCATE" Unlogged "UNLOGGED" Update "UPDATE" Use "USE" Using "USING" View "VIEW"
        Where "WHERE" With "WITH"
    }
    free {
        Access "ACCESS" Aggregate "AGGREGATE" Aggregates "AGGREGATES" All "ALL" Ann "ANN" As "AS" Called "CALLED"
        Cast "CAST" Cidrs "CIDRS" Cluster "CLUSTER" Clustering "CLUSTERING" ColumnFamilies "COLUMNFAMILIES"
        Compact "COMPACT" Contains "CONTAINS" Count "COUNT" Custom "CUSTOM" Datacenters "DATACENTERS"
        Default "DEFAULT" Distinct "DISTINCT" Exists "EXISTS" Filtering "FILTERING" FinalFunc "FINALFUNC"
        Frozen "FROZEN" Function "FUNCTION" Functions "FUNCTIONS" Group "GROUP" Hashed "HASHED" Identity "IDENTITY"
        InitCond "INITCOND" Input "INPUT" Internals "INTERNALS" Json "JSON" Key "KEY" Keys "KEYS"
        Keyspaces "KEYSPACES" Language "LANGUAGE" Like "LIKE" List "LIST" Login "LOGIN" Map "MAP" Masked "MASKED"
        MaxWriteTime "MAXWRITETIME" MBean "MBEAN" MBeans "MBEANS" NoSuperuser "NOSUPERUSER" Only "ONLY"
        Options "OPTIONS" Partition "PARTITION" Password "PASSWORD" Per "PER" Permission "PERMISSION"
        Permissions "PERMISSIONS" Replace "REPLACE" Returns "RETURNS" Role "ROLE" Roles "ROLES"
        SelectMasked "SELECT_MASKED" SFunc "SFUNC" Static "STATIC" Storage "STORAGE" SType "STYPE"
        Superuser "SUPERUSER" Superusers "SUPERUSERS" Tables "TABLES" Trigger "TRIGGER" Ttl "TTL" Tuple "TUPLE"
        Type "TYPE" Types "TYPES" Unmask "UNMASK" Unset "UNSET" User "USER" Users "USERS" Values "VALUES"
        Vector "VECTOR" WriteTime "WRITETIME"
        Ascii "ASCII" Bigint "BIGINT" Blob "BLOB" Boolean "BOOLEAN" Counter "COUNTER" Date "DATE" Decimal "DECIMAL"
        Double "DOUBLE" Duration "DURATION" Float "FLOAT" Inet "INET" Int "INT" Smallint "SMALLINT" Text "TEXT"
        Time "TIME" Timestamp "TIMESTAMP" Timeuuid "TIMEUUID" Tinyint "TINYINT" Uuid "UUID" Varchar "VARCHAR"
        Varint "VARINT"
    }
}

impl Keyword {
    /// The keyword that a word is, in whatever letters it is written.
    pub fn of(word: &[u8]) -> Option<Keyword> {
        Some(Word::first_of(word)).filter(|first| first.length == word.len())?.keyword()
    }

    /// Every keyword, for completion.
    pub fn all() -> impl Iterator<Item = Keyword> {
        KEYWORDS.iter().map(|(keyword, _)| *keyword)
    }

    /// In capitals.
    pub fn text(self) -> &'static str {
        KEYWORDS[self as usize].1
    }

    /// Whether it must be quoted to be a name.
    pub fn is_reserved(self) -> bool {
        (self as usize) < RESERVED_COUNT
    }

    /// Whether it names a scalar type. Such names are no names of user types.
    pub fn is_scalar_type(self) -> bool {
        self as usize >= Keyword::Ascii as usize
    }
}

/// A run of letters, digits and `_`. One pass finds its end and a number to compare with those of keywords.
#[derive(Clone, Copy)]
pub(super) struct Word {
    /// In bytes.
    pub length: usize,
    /// The last 16 bytes in capitals, the last one lowest. Keywords are shorter, so no longer word equals one.
    capitals: u128,
}

impl Word {
    /// The word with which a text begins; it may be empty.
    #[inline]
    pub const fn first_of(text: &[u8]) -> Word {
        let (mut length, mut capitals) = (0, 0);
        while length < text.len() && CAPITALS[text[length] as usize] != 0 {
            capitals = capitals << 8 | CAPITALS[text[length] as usize] as u128;
            length += 1;
        }
        Word { length, capitals }
    }

    #[inline]
    pub fn keyword(self) -> Option<Keyword> {
        let mut slot = self.slot();
        while let Some(keyword) = TABLE.slots[slot] {
            if TABLE.capitals[keyword as usize] == self.capitals {
                return Some(keyword);
            }
            slot = (slot + 1) % SLOT_COUNT;
        }
        None
    }

    #[allow(clippy::cast_possible_truncation, reason = "the last eight letters suffice for a hash")]
    const fn slot(self) -> usize {
        ((self.capitals as u64).wrapping_mul(0x9e37_79b9_7f4a_7c15) >> (u64::BITS - SLOT_COUNT.ilog2())) as usize
    }
}

/// The capital of each byte that a word may contain, and 0 for the others.
static CAPITALS: [u8; 256] = {
    let mut table = [0; 256];
    let mut byte: u8 = 0;
    while byte < 128 {
        if byte.is_ascii_alphanumeric() || byte == b'_' {
            table[byte as usize] = byte.to_ascii_uppercase();
        }
        byte += 1;
    }
    table
};

const SLOT_COUNT: usize = 1024;

/// A hash table with linear probing, which the compiler fills: each word of each statement is looked up in it.
struct KeywordTable {
    slots: [Option<Keyword>; SLOT_COUNT],
    /// `Word::capitals` of each keyword, in the order of the enum.
    capitals: [u128; KEYWORDS.len()],
}

static TABLE: KeywordTable = {
    let mut table = KeywordTable { slots: [None; SLOT_COUNT], capitals: [0; KEYWORDS.len()] };
    let mut index = 0;
    while index < KEYWORDS.len() {
        let (keyword, text) = KEYWORDS[index];
        let word = Word::first_of(text.as_bytes());
        assert!(word.length == text.len() && word.length < size_of::<u128>());
        let mut slot = word.slot();
        while table.slots[slot].is_some() {
            slot = (slot + 1) % SLOT_COUNT;
        }
        table.slots[slot] = Some(keyword);
        table.capitals[index] = word.capitals;
        index += 1;
    }
    table
};

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_keyword_is_found_in_any_letters_and_nothing_else_is() {
        for keyword in Keyword::all() {
            assert_eq!(Keyword::of(keyword.text().as_bytes()), Some(keyword));
            assert_eq!(Keyword::of(keyword.text().to_lowercase().as_bytes()), Some(keyword));
            assert_eq!(Keyword::of(format!("{}s_", keyword.text()).as_bytes()), None);
            assert_eq!(Keyword::of(format!("{:x>40}", keyword.text()).as_bytes()), None);
        }
        assert_eq!(["", "k", "customer"].map(|word| Keyword::of(word.as_bytes())), [None; 3]);
    }

    #[test]
    fn reserved_words_and_types_are_told_apart() {
        assert!(Keyword::Add.is_reserved() && Keyword::With.is_reserved() && !Keyword::Access.is_reserved());
        assert!(
            Keyword::Ascii.is_scalar_type() && Keyword::Varint.is_scalar_type() && !Keyword::Vector.is_scalar_type()
        );
    }
}
