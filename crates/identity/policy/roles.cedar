// What each role may do. Everything not permitted here is denied.

@id("self")
permit (principal, action == Action::"self.manage", resource);

@id("platform-admin")
permit (
  principal in Role::"platform-admin",
  action in [
    Action::"tenant.read", Action::"tenant.manage", Action::"user.manage",
    Action::"cluster.read", Action::"cluster.manage"
  ],
  resource
) when { context.role == Role::"platform-admin" };

@id("tenant-admin")
permit (
  principal in Role::"tenant-admin",
  action in [
    Action::"table.read", Action::"table.manage", Action::"bucket.manage", Action::"user.manage", Action::"tenant.read"
  ],
  resource
) when { context.role == Role::"tenant-admin" };

@id("agent")
permit (
  principal in Role::"agent",
  action in [Action::"record.read", Action::"record.write", Action::"record.delete", Action::"table.read"],
  resource
) when { context.role == Role::"agent" };

@id("reader")
permit (
  principal in Role::"reader",
  action in [Action::"record.read", Action::"table.read"],
  resource
) when { context.role == Role::"reader" };

@id("soc")
permit (
  principal in Role::"soc",
  action in [
    Action::"incident.read", Action::"incident.manage", Action::"event.ingest", Action::"event.search",
    Action::"cluster.read", Action::"block.read"
  ],
  resource
) when { context.role == Role::"soc" };

@id("auditor")
permit (
  principal in Role::"auditor",
  action in [Action::"audit.read", Action::"audit.values", Action::"cluster.read"],
  resource
) when { context.role == Role::"auditor" };

@id("provisioner")
permit (principal in Role::"provisioner", action == Action::"user.provision", resource)
when { context.role == Role::"provisioner" };

@id("firewall")
permit (principal in Role::"firewall", action == Action::"block.read", resource)
when { context.role == Role::"firewall" };

@id("bucket-admin")
permit (principal in Role::"bucket-admin", action in [Action::"bucket.manage", Action::"table.read"], resource)
when { context.role == Role::"bucket-admin" };

@id("custodian")
permit (principal in Role::"custodian", action == Action::"lock.bypass", resource)
when { context.role == Role::"custodian" };
