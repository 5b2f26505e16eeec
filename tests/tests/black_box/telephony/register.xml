<?xml version="1.0" encoding="UTF-8"?>
<!-- A phone registers: a challenge, then the right password. -->
<scenario name="register">
  <send retrans="500"><![CDATA[
    REGISTER sip:pbx.example SIP/2.0
    Via: SIP/2.0/UDP [local_ip]:[local_port];branch=[branch]
    From: "Desk" <sip:[service]@pbx.example>;tag=[call_number]
    To: <sip:[service]@pbx.example>
    Call-ID: [call_id]
    CSeq: 1 REGISTER
    Contact: <sip:phone@[local_ip]:[local_port]>
    Max-Forwards: 70
    Content-Length: 0

  ]]></send>
  <recv response="401" auth="true"/>
  <send retrans="500"><![CDATA[
    REGISTER sip:pbx.example SIP/2.0
    Via: SIP/2.0/UDP [local_ip]:[local_port];branch=[branch]
    From: "Desk" <sip:[service]@pbx.example>;tag=[call_number]
    To: <sip:[service]@pbx.example>
    Call-ID: [call_id]
    CSeq: 2 REGISTER
    Contact: <sip:phone@[local_ip]:[local_port]>
    Max-Forwards: 70
    [authentication]
    Content-Length: 0

  ]]></send>
  <recv response="200"/>
</scenario>
