variable "name" {
  description = "The name of the cluster. It also names the AWS resources, so it must be unique in the account."
  type        = string
  default     = "holdline"

  validation {
    condition     = can(regex("^[a-z][a-z0-9-]{0,30}$", var.name))
    error_message = "Use at most 31 lowercase letters, digits and hyphens, starting with a letter."
  }
}

variable "pops" {
  description = "The three PoPs, each with its availability zone. The first one founds the cluster. Never reorder them."
  type        = list(object({ name = string, zone = string }))
  default = [
    { name = "fra", zone = "eu-central-1a" },
    { name = "par", zone = "eu-west-3a" },
    { name = "lon", zone = "eu-west-2a" },
  ]

  validation {
    condition     = length(var.pops) == 3 && length(distinct(var.pops[*].name)) == 3 && length(distinct(var.pops[*].zone)) == 3
    error_message = "List three PoPs with different names and zones. Otherwise the loss of one zone can cost the quorum."
  }
  validation {
    condition     = alltrue([for pop in var.pops : can(regex("^[a-z][a-z0-9]{0,15}$", pop.name)) && can(regex("^[a-z]+-[a-z]+-[0-9]+[a-z]$", pop.zone))])
    error_message = "A PoP needs a name of lowercase letters and digits, and an availability zone such as eu-central-1a."
  }
}

variable "round_trip_ms" {
  description = "The longest round-trip time between the PoPs. New hosts scale their Raft timeouts to it."
  type        = number
  default     = 25
}

variable "package_url" {
  description = "The URL from which new hosts download the .deb of `make package`."
  type        = string
}

variable "package_sha256" {
  description = "The checksum of the .deb, from dist/SHA256SUMS."
  type        = string

  validation {
    condition     = can(regex("^[0-9a-f]{64}$", var.package_sha256))
    error_message = "Use the 64 hexadecimal digits from dist/SHA256SUMS."
  }
}

variable "domain" {
  description = "The domain under which the SIP records are published, such as sip.example.com."
  type        = string
}

variable "dns_zone_id" {
  description = "The ID of the Route 53 hosted zone that contains the domain."
  type        = string
}

variable "sip_cidrs" {
  description = "The IPv4 CIDR prefixes of the carriers, PBXs and phones that may send SIP."
  type        = list(string)
}

variable "media_cidrs" {
  description = "The IPv4 CIDR prefixes that may send relayed media, besides those in sip_cidrs."
  type        = list(string)
  default     = []
}

variable "ssh_cidrs" {
  description = "The IPv4 CIDR prefixes from which administrators may connect with SSH."
  type        = list(string)
}

variable "ssh_public_keys" {
  description = "The SSH public keys of the user `admin` on new hosts."
  type        = list(string)
}

variable "instance_type" {
  description = "The EC2 instance type, for x86-64. Two nodes must be able to carry all calls."
  type        = string
  default     = "m6i.large"
}

variable "disk_gib" {
  description = "The size of each host's disk, which holds the system, the replicated state and the CDRs."
  type        = number
  default     = 50
}
