# The hosts exchange WireGuard keys and join tokens through Parameter Store, so that no secret is in the user data or
# in the state. `holdline-pop` describes the values.

locals {
  parameter_region = local.pops[local.founder].region
}

resource "aws_ssm_parameter" "node" {
  for_each = toset([for pair in setproduct(keys(local.pops), ["private-key", "public-key", "join"]) : join("/", pair)])
  region   = local.parameter_region
  name     = "/holdline/${var.name}/${each.key}"
  type     = "SecureString"

  # A write-only value is set once, and the values that the hosts write are not read into the state.
  value_wo         = each.key == "${local.founder}/join" ? "found" : "none"
  value_wo_version = 1
}

resource "aws_iam_role" "node" {
  for_each = local.pops
  name     = each.value.tags.Name
  assume_role_policy = jsonencode({
    Version   = "2012-10-17"
    Statement = [{ Effect = "Allow", Action = "sts:AssumeRole", Principal = { Service = "ec2.amazonaws.com" } }]
  })
}

resource "aws_iam_role_policy" "node" {
  for_each = local.pops
  name     = "parameters"
  role     = aws_iam_role.node[each.key].id
  policy = jsonencode({
    Version = "2012-10-17"
    Statement = [for action, shared in { "ssm:GetParameter" = "public-key", "ssm:PutParameter" = "join" } : {
      Effect   = "Allow"
      Action   = action
      Resource = [for key, parameter in aws_ssm_parameter.node : parameter.arn if startswith(key, "${each.key}/") || endswith(key, "/${shared}")]
    }]
  })
}

resource "aws_iam_instance_profile" "node" {
  for_each = local.pops
  name     = each.value.tags.Name
  role     = aws_iam_role.node[each.key].name
}
