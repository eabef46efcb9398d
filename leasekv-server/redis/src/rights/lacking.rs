//! The commands and categories of Redis 7 and 8 and Valkey 9 that this server lacks. A rule may deny only these and our own,
//! so that a misspelt denial is noticed.

const COMMANDS: &str = "\
    acl|deluser acl|genpass acl|getuser acl|list acl|load acl|log acl|save acl|setuser arcount ardel ardelrange \
    arget argetrange argrep arinfo arinsert arlastitems arlen armget armset arnext arop arring arscan arseek arset \
    bgsave client|capa client|import-source client|pause client|unblock client|unpause clusterscan \
    cluster|addslots cluster|addslotsrange cluster|bumpepoch cluster|cancelslotmigrations \
    cluster|count-failure-reports cluster|countkeysinslot cluster|delslots cluster|delslotsrange cluster|failover \
    cluster|flushslot cluster|flushslots cluster|forget cluster|getkeysinslot cluster|getslotmigrations \
    cluster|links cluster|meet cluster|migrateslots cluster|migration cluster|myshardid cluster|replicas \
    cluster|replicate cluster|reset cluster|saveconfig cluster|set-config-epoch cluster|setslot cluster|slaves \
    cluster|slot-stats cluster|syncslots commandlog command|getkeysandflags config|rewrite debug dump \
    failover function|dump function|restore geoadd geodist geohash geopos georadius georadius_ro georadiusbymember \
    georadiusbymember_ro geosearch geosearchstore hotkeys lastsave lcs lolwut memory|doctor \
    memory|malloc-stats memory|purge memory|stats migrate module pfdebug pfselftest psync replconf replicaof \
    restore restore-asking save script|debug script|show sentinel|config sentinel|debug \
    sentinel|flushconfig sentinel|info-cache sentinel|is-master-down-by-addr sentinel|monitor sentinel|myid \
    sentinel|pending-scripts sentinel|remove sentinel|reset sentinel|set sentinel|simulate-failure slaveof swapdb \
    sync trimslots vadd vcard vdim vemb vgetattr vinfo vismember vlinks vrandmember vrange vrem vsetattr vsim \
    xcfgset xidmprecord";

const CATEGORIES: &str = "array bloom cms cuckoo json search tdigest timeseries topk";

/// What the commands of Redis 8's modules have before their dot.
const MODULES: &str = "_ft bf cf cms ft json search tdigest timeseries topk ts";

/// `name` is in lower case, and begins with `@` for a category.
pub(super) fn is_lacking(name: &str) -> bool {
    let has = |list: &str, name: &str| list.split(' ').any(|it| it == name);
    has(COMMANDS, name)
        || name.strip_prefix('@').is_some_and(|category| has(CATEGORIES, category))
        || name.split_once('|').is_some_and(|(command, _)| has(COMMANDS, command))
        || name.split_once('.').is_some_and(|(module, _)| has(MODULES, module))
}

#[cfg(test)]
mod tests {
    use crate::find;

    #[test]
    fn the_server_has_none_of_these_commands() {
        assert_eq!(super::COMMANDS.split(' ').find(|name| find(name.as_bytes()).is_some()), None);
    }
}
