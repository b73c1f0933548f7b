<?xml version="1.0" encoding="utf-8"?>
<!-- The emulator reaches your computer at this address, without TLS. Delete this file once you use wss:// and https://. -->
<network-security-config>
    <domain-config cleartextTrafficPermitted="true">
        <domain includeSubdomains="false">10.0.2.2</domain>
    </domain-config>
</network-security-config>
