// Package pools has the agent's tasks that concern whole pools rather than single replicas. It
// monitors pool health, data errors, free space and properties, finds replica datasets that are not
// assigned to the host, keeps those closed that the host may not write, and carries out orders to destroy
// divergent copies.
package pools
