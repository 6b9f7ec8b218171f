# Not tested on Windows. Logs in to every gateway node with MPIO; see docs/hypervisors.md.
param(
    [Parameter(Mandatory)] [string] $Target,
    [Parameter(Mandatory)] [string[]] $Portals
)
$ErrorActionPreference = 'Stop'

Set-Service MSiSCSI -StartupType Automatic
Start-Service MSiSCSI
New-MSDSMSupportedHW -VendorId ISERGATE -ProductId VOLUME
foreach ($portal in $Portals) {
    New-IscsiTargetPortal -TargetPortalAddress $portal
    Connect-IscsiTarget -NodeAddress $Target -TargetPortalAddress $portal -IsMultipathEnabled $true -IsPersistent $true
}
Update-MPIOClaimedHW -Confirm:$false
