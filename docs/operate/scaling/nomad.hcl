# The Nomad Autoscaler scales the hosts of the region eu to the number that Weft reports.
# This block goes into the task group that runs them. If the controllers are in another group, subtract them in the query.
scaling {
  enabled = true
  min     = 3
  max     = 30

  policy {
    cooldown = "1m"

    check "hosts_wanted" {
      source = "prometheus"
      query  = "max(weft_capacity_hosts_wanted{weft_region=\"eu\"})"

      strategy "pass-through" {}
    }
  }
}
