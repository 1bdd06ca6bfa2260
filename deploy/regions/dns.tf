# The records that `holdline pop dns DOMAIN` prints for this cluster.

locals {
  domain = lower(trimsuffix(var.domain, "."))
  hosts  = { for pop, address in local.public : pop => "ip-${replace(address, ".", "-")}.${local.domain}" }
  # Each name, and the PoPs that it prefers.
  names = merge({ (local.domain) = keys(local.pops) }, { for pop in keys(local.pops) : "${pop}.${local.domain}" => [pop] })

  records = merge(
    { for pop in keys(local.pops) : "host ${pop}" => { name = local.hosts[pop], type = "A", data = [local.public[pop]] } },
    { for name, preferred in local.names : "A ${name}" => {
      name = name, type = "A", data = [for pop in preferred : local.public[pop]]
    } },
    { for name, preferred in local.names : "NAPTR ${name}" => {
      name = name, type = "NAPTR", data = ["30 10 \"s\" \"SIP+D2U\" \"\" _sip._udp.${name}."]
    } },
    { for name, preferred in local.names : "SRV ${name}" => {
      name = "_sip._udp.${name}"
      type = "SRV"
      data = [for pop, host in local.hosts : "${contains(preferred, pop) ? 10 : 20} 10 5060 ${host}."]
    } },
  )
}

resource "aws_route53_record" "sip" {
  for_each = local.records
  zone_id  = var.dns_zone_id
  name     = each.value.name
  type     = each.value.type
  records  = each.value.data
  ttl      = 300
}
