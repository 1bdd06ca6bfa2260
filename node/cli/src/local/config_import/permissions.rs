//! Translates the address list of the `permissions` module: one inbound trunk per group and tag.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};

use holdline_config::ConfigSection;
use holdline_routing::Cidr;

use super::resource::{Resource, Translated, name_from};
use super::rows::{Column, Dialect, Row, Rows};

pub(super) const KEY: &str = "grp ip_addr ip";

pub(super) const COLUMNS: [Column; 5] = [
    Column::Number("grp"),
    Column::Word("ip_addr"),
    Column::Number("mask"),
    Column::Number("port"),
    Column::Word("tag"),
];

pub(super) fn translate(rows: Rows) -> Translated {
    let dialect = rows.dialect;
    let mut trunks: BTreeMap<String, Vec<Cidr>> = BTreeMap::new();
    let mut owners: BTreeMap<Cidr, String> = BTreeMap::new();
    let losses = rows.translate(|row| {
        let group: u32 = row.number("grp")?.ok_or("it has no group ID")?;
        let source = source(row, dialect)?;
        check_conditions(row, source)?;
        let name = match row.take("tag").or_else(|| row.take("context_info")) {
            Some(tag) => {
                let wanted = format!("address-{group}-{tag}");
                let name = name_from(&wanted);
                if name != wanted {
                    row.losses
                        .push(format!("tag {tag:?} is not a valid name; the trunk is {name}"));
                }
                name
            }
            None => format!("address-{group}"),
        };
        match owners.get(&source) {
            Some(owner) if *owner != name => {
                return Err(format!(
                    "{source} already belongs to trunk {owner}, and a source identifies one trunk"
                ));
            }
            Some(_) => {}
            None => {
                owners.insert(source, name.clone());
                trunks.entry(name).or_default().push(source);
            }
        }
        Ok(())
    });
    let resources = trunks.iter().filter_map(|(name, sources)| trunk(name, sources)).collect();
    Translated { resources, losses }
}

fn trunk(name: &str, sources: &[Cidr]) -> Option<Resource> {
    let mut trunk = Resource::new(ConfigSection::Trunk, name);
    // Every trunk needs an address, but no call is sent there unless a route names the trunk.
    trunk.set("address", SocketAddr::new(sources.first()?.network(), 5060).to_string());
    trunk.set("sources", sources.iter().map(Cidr::to_string).collect::<Vec<_>>());
    Some(trunk)
}

fn source(row: &mut Row, dialect: Dialect) -> Result<Cidr, String> {
    let text = row.take("ip_addr").or_else(|| row.take("ip")).ok_or("it has no address")?;
    let ip: IpAddr = (text.trim_matches(['[', ']']).parse())
        .map_err(|_| format!("{text:?} is not an IP address; add its addresses to the list"))?;
    let source = match (row.number::<u8>("mask")?, dialect) {
        // Mask 0 is one host in Kamailio, but every host in OpenSIPS.
        (None, _) | (Some(0), Dialect::Kamailio) => Cidr::host(ip.to_canonical()),
        (Some(mask), _) if mask > Cidr::host(ip.to_canonical()).prefix() => {
            return Err(format!("mask {mask} is too long for {ip}"));
        }
        (Some(mask), _) => Cidr::around(ip, mask),
    };
    if source.prefix() < 8 || source.network().is_unspecified() || source.network().is_multicast() {
        return Err(format!("{source} does not identify a peer; authenticate it by digest"));
    }
    Ok(source)
}

/// Holdline matches a source only by its IP address. A line is skipped if that would make its
/// condition easy to bypass.
fn check_conditions(row: &mut Row, source: Cidr) -> Result<(), String> {
    if let Some(pattern) = row.take("pattern") {
        return Err(format!(
            "a trunk cannot match the pattern {pattern:?}; add it by hand, with a barring rule"
        ));
    }
    match row.take("proto").map(|proto| proto.to_ascii_lowercase()).as_deref() {
        None | Some("any") => {}
        Some("udp") => row.losses.push(format!("{source} is accepted on every transport")),
        Some(proto) => {
            return Err(format!(
                "a trunk cannot be restricted to {proto}, so {source} could be spoofed over UDP; \
                 add it by hand, with digest or certificate authentication"
            ));
        }
    }
    if let Some(port) = row.number::<u16>("port")?.filter(|port| *port != 0) {
        row.losses.push(format!("{source} is accepted from every port, not only {port}"));
    }
    Ok(())
}
