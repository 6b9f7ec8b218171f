# Not tested on Windows. Logs in to every gateway node with MPIO; see docs/hosts/hypervisors.md.
# After downloading this file, run Unblock-File on it.
[CmdletBinding(DefaultParameterSetName = 'NoChap')]
param(
    [Parameter(Mandatory, Position = 0)] [string] $Target,
    [Parameter(Mandatory, Position = 1)] [string[]] $Portals,
    [Parameter(Mandatory, ParameterSetName = 'Chap')] [string] $ChapUsername,
    [Parameter(Mandatory, ParameterSetName = 'Chap')] [ValidateLength(12, 16)] [string] $ChapSecret,
    # The target's secret, for mutual CHAP.
    [Parameter(ParameterSetName = 'Chap')] [ValidateLength(12, 16)] [string] $MutualSecret
)
$ErrorActionPreference = 'Stop'

Set-Service MSiSCSI -StartupType Automatic
Start-Service MSiSCSI
if (-not (Get-MSDSMSupportedHW | Where-Object VendorId -eq ISERGATE)) {
    New-MSDSMSupportedHW -VendorId ISERGATE -ProductId VOLUME
}
Update-MPIOClaimedHW -Confirm:$false

$chap = @{}
if ($ChapUsername) {
    $chap = @{ AuthenticationType = 'ONEWAYCHAP'; ChapUsername = $ChapUsername; ChapSecret = $ChapSecret }
}
if ($MutualSecret) {
    Set-IscsiChapSecret -ChapSecret $MutualSecret
    $chap.AuthenticationType = 'MUTUALCHAP'
}
foreach ($portal in $Portals) {
    New-IscsiTargetPortal -TargetPortalAddress $portal @chap
    Connect-IscsiTarget -NodeAddress $Target -TargetPortalAddress $portal -IsMultipathEnabled $true -IsPersistent $true @chap
}
