# Three Holdline nodes on AWS, one in each PoP, connected by WireGuard. See README.md.

terraform {
  # Write-only arguments need this version.
  required_version = ">= 1.11"
  required_providers {
    aws = { source = "hashicorp/aws", version = "~> 6.46" }
  }
}

locals {
  pops = { for index, pop in var.pops : pop.name => {
    zone    = pop.zone
    region  = substr(pop.zone, 0, length(pop.zone) - 1)
    subnet  = "10.60.${index + 1}.0/24"
    private = "10.60.${index + 1}.10"
    tunnel  = "10.61.0.${index + 1}"
    tags    = { Name = "${var.name}-${pop.name}" }
  } }
  founder        = var.pops[0].name
  public         = { for name, address in aws_eip.node : name => address.public_ip }
  node_cidrs     = [for address in local.public : "${address}/32"]
  wireguard_port = 51820
}

data "aws_ami" "debian" {
  for_each    = local.pops
  region      = each.value.region
  owners      = ["136693071363"] # Debian
  most_recent = true

  filter {
    name   = "name"
    values = ["debian-12-amd64-*"]
  }
}

resource "aws_instance" "node" {
  for_each             = local.pops
  region               = each.value.region
  ami                  = data.aws_ami.debian[each.key].id
  instance_type        = var.instance_type
  iam_instance_profile = aws_iam_instance_profile.node[each.key].name
  tags                 = each.value.tags

  primary_network_interface {
    network_interface_id = aws_network_interface.node[each.key].id
  }
  root_block_device {
    volume_type = "gp3"
    volume_size = var.disk_gib
    encrypted   = true
  }
  metadata_options {
    http_endpoint = "enabled"
    http_tokens   = "required"
  }

  user_data = "#cloud-config\n${yamlencode({
    ssh_authorized_keys = var.ssh_public_keys
    write_files = [
      { path = "/usr/local/sbin/holdline-pop", permissions = "0755", content = file("${path.module}/holdline-pop") },
      { path = "/etc/systemd/system/holdline-pop.service", content = file("${path.module}/holdline-pop.service") },
      { path = "/etc/holdline-pop.env", permissions = "0600", content = <<-END
        cluster=${var.name}
        pop=${each.key}
        private=${each.value.private}
        public=${local.public[each.key]}
        tunnel=${each.value.tunnel}
        wireguard_port=${local.wireguard_port}
        peers=(${join(" ", [for name, pop in local.pops : "${name},${pop.tunnel},${pop.private},${local.public[name]}" if name != each.key])})
        round_trip_ms=${var.round_trip_ms}
        parameter_region=${local.parameter_region}
        package_url='${replace(var.package_url, "'", "%27")}'
        package_sha256=${var.package_sha256}
        END
      },
    ]
    runcmd = [["systemctl", "enable", "--now", "--no-block", "holdline-pop"]]
  })}"

  lifecycle {
    # A new image or package would otherwise replace or restart all three nodes at once.
    ignore_changes = [ami, user_data]
  }
  depends_on = [aws_eip_association.node, aws_route.internet, aws_iam_role_policy.node]
}

output "addresses" {
  description = "The public address of each PoP, for SIP and SSH. Carriers must accept SIP from all of them."
  value       = local.public
}
