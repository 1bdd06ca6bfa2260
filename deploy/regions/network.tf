# Each PoP has a VPC of its own. The VPCs are not peered: the nodes reach each other only through WireGuard.

resource "aws_vpc" "pop" {
  for_each   = local.pops
  region     = each.value.region
  cidr_block = each.value.subnet
  tags       = each.value.tags
}

resource "aws_subnet" "pop" {
  for_each          = local.pops
  region            = each.value.region
  vpc_id            = aws_vpc.pop[each.key].id
  availability_zone = each.value.zone
  cidr_block        = each.value.subnet
  tags              = each.value.tags
}

resource "aws_internet_gateway" "pop" {
  for_each = local.pops
  region   = each.value.region
  vpc_id   = aws_vpc.pop[each.key].id
  tags     = each.value.tags
}

resource "aws_route" "internet" {
  for_each               = local.pops
  region                 = each.value.region
  route_table_id         = aws_vpc.pop[each.key].main_route_table_id
  destination_cidr_block = "0.0.0.0/0"
  gateway_id             = aws_internet_gateway.pop[each.key].id
}

# Port 7060 is not open, because Raft and gossip use the tunnel.
resource "aws_security_group" "node" {
  for_each = local.pops
  region   = each.value.region
  name     = each.value.tags.Name
  vpc_id   = aws_vpc.pop[each.key].id

  dynamic "ingress" {
    for_each = { for name, rule in {
      SIP       = { protocol = "udp", port = 5060, sources = concat(var.sip_cidrs, local.node_cidrs) }
      Media     = { protocol = "udp", port = 16384, last_port = 32767, sources = concat(var.sip_cidrs, var.media_cidrs) }
      WireGuard = { protocol = "udp", port = local.wireguard_port, sources = local.node_cidrs }
      SSH       = { protocol = "tcp", port = 22, sources = var.ssh_cidrs }
    } : name => rule if length(rule.sources) > 0 }
    content {
      description = ingress.key
      protocol    = ingress.value.protocol
      from_port   = ingress.value.port
      to_port     = try(ingress.value.last_port, ingress.value.port)
      cidr_blocks = ingress.value.sources
    }
  }
  egress {
    protocol    = "-1"
    from_port   = 0
    to_port     = 0
    cidr_blocks = ["0.0.0.0/0"]
  }
}

# The interface outlives its instance, so a replacement has the same addresses from its first boot.
resource "aws_network_interface" "node" {
  for_each        = local.pops
  region          = each.value.region
  subnet_id       = aws_subnet.pop[each.key].id
  private_ips     = [each.value.private]
  security_groups = [aws_security_group.node[each.key].id]
  tags            = each.value.tags
}

resource "aws_eip" "node" {
  for_each = local.pops
  region   = each.value.region
  domain   = "vpc"
  tags     = each.value.tags
}

resource "aws_eip_association" "node" {
  for_each             = local.pops
  region               = each.value.region
  allocation_id        = aws_eip.node[each.key].id
  network_interface_id = aws_network_interface.node[each.key].id
  depends_on           = [aws_internet_gateway.pop]
}
