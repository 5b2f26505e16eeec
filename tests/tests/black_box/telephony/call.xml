<?xml version="1.0" encoding="UTF-8"?>
<!-- Extension 2001 calls a number, and hangs up. -->
<scenario name="call">
  <send retrans="500"><![CDATA[
    INVITE sip:[service]@pbx.example SIP/2.0
    Via: SIP/2.0/UDP [local_ip]:[local_port];branch=[branch]
    From: <sip:2001@pbx.example>;tag=[call_number]
    To: <sip:[service]@pbx.example>
    Call-ID: [call_id]
    CSeq: 1 INVITE
    Contact: <sip:phone@[local_ip]:[local_port]>
    Max-Forwards: 70
    Content-Length: 0

  ]]></send>
  <recv response="407" auth="true"/>
  <send><![CDATA[
    ACK sip:[service]@pbx.example SIP/2.0
    Via: SIP/2.0/UDP [local_ip]:[local_port];branch=[branch-2]
    From: <sip:2001@pbx.example>;tag=[call_number]
    To: <sip:[service]@pbx.example>[peer_tag_param]
    Call-ID: [call_id]
    CSeq: 1 ACK
    Contact: <sip:phone@[local_ip]:[local_port]>
    Max-Forwards: 70
    Content-Length: 0

  ]]></send>
  <send retrans="500"><![CDATA[
    INVITE sip:[service]@pbx.example SIP/2.0
    Via: SIP/2.0/UDP [local_ip]:[local_port];branch=[branch]
    From: <sip:2001@pbx.example>;tag=[call_number]
    To: <sip:[service]@pbx.example>
    Call-ID: [call_id]
    CSeq: 2 INVITE
    Contact: <sip:phone@[local_ip]:[local_port]>
    Max-Forwards: 70
    [authentication]
    Content-Length: 0

  ]]></send>
  <recv response="100" optional="true"/>
  <recv response="200" rrs="true"/>
  <send><![CDATA[
    ACK [next_url] SIP/2.0
    Via: SIP/2.0/UDP [local_ip]:[local_port];branch=[branch]
    From: <sip:2001@pbx.example>;tag=[call_number]
    To: <sip:[service]@pbx.example>[peer_tag_param]
    Call-ID: [call_id]
    CSeq: 2 ACK
    Contact: <sip:phone@[local_ip]:[local_port]>
    Max-Forwards: 70
    [routes]
    Content-Length: 0

  ]]></send>
  <send retrans="500"><![CDATA[
    BYE [next_url] SIP/2.0
    Via: SIP/2.0/UDP [local_ip]:[local_port];branch=[branch]
    From: <sip:2001@pbx.example>;tag=[call_number]
    To: <sip:[service]@pbx.example>[peer_tag_param]
    Call-ID: [call_id]
    CSeq: 3 BYE
    Contact: <sip:phone@[local_ip]:[local_port]>
    Max-Forwards: 70
    [routes]
    Content-Length: 0

  ]]></send>
  <recv response="200"/>
</scenario>
