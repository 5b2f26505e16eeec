// What no role can permit.

// Tenants are separate. Only the platform's own administrators manage others, and only their frame, never data; only
// its own SOC looks through their events, and only its own auditors see their values in the audit log.
@id("fence-tenant")
forbid (principal, action, resource)
unless {
  resource in principal.tenant ||
  (action in Action::"control" && principal.tenant.platform && context.role == Role::"platform-admin") ||
  (action in [Action::"event.search", Action::"audit.values"] && principal.tenant.platform)
};

// Running the platform and reaching a customer's data exclude each other.
@id("fence-platform")
forbid (principal in Role::"platform-admin", action, resource)
unless { principal.tenant.platform };

// Nor does whoever runs the platform look through a customer's events, or see their values in the audit log: that takes
// somebody else.
@id("fence-search")
forbid (principal in Role::"platform-admin", action in [Action::"event.search", Action::"audit.values"], resource)
unless { resource in principal.tenant };

// The cluster is a matter of the platform's tenant.
@id("fence-cluster")
forbid (principal, action in [Action::"cluster.read", Action::"cluster.manage"], resource)
unless { resource.platform };

// Administrators, and all people in strict mode, act only with a second factor; without one they can enrol it.
@id("fence-second-factor")
forbid (principal, action, resource)
when { (principal in [Role::"platform-admin", Role::"tenant-admin"] || context.factor_required) && !context.second_factor }
unless { action == Action::"self.manage" };

// A password that someone else chose opens nothing but its change.
@id("fence-must-change")
forbid (principal, action, resource)
when { context.must_change }
unless { action == Action::"self.manage" };

// A grant reaches only the tables it names, and does not delete what it cannot see.
@id("fence-table")
forbid (principal, action in [Action::"record.read", Action::"record.write", Action::"record.delete", Action::"table.read"], resource)
when { context.cover == "none" };

@id("fence-delete")
forbid (principal, action == Action::"record.delete", resource)
unless { context.cover == "whole" };
