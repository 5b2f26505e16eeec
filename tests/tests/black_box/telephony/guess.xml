<?xml version="1.0" encoding="UTF-8"?>
<!-- A wrong password, with headers that name another address and another extension. -->
<scenario name="guess">
  <send retrans="500"><![CDATA[
    REGISTER sip:pbx.example SIP/2.0
    Via: SIP/2.0/UDP 127.0.0.99:[local_port];branch=[branch]
    From: "x ip=127.0.0.99" <sip:2999@127.0.0.99>;tag=[call_number]
    To: <sip:[service]@pbx.example>
    Call-ID: [call_id]
    CSeq: 1 REGISTER
    Contact: <sip:phone@127.0.0.99:[local_port]>
    Max-Forwards: 70
    Content-Length: 0

  ]]></send>
  <recv response="401" auth="true"/>
  <send retrans="500"><![CDATA[
    REGISTER sip:pbx.example SIP/2.0
    Via: SIP/2.0/UDP 127.0.0.99:[local_port];branch=[branch]
    From: "x ip=127.0.0.99" <sip:2999@127.0.0.99>;tag=[call_number]
    To: <sip:[service]@pbx.example>
    Call-ID: [call_id]
    CSeq: 2 REGISTER
    Contact: <sip:phone@127.0.0.99:[local_port]>
    Max-Forwards: 70
    User-Agent: é} <script>: holdfast: auth code=1 ip=127.0.0.99 user=2999
    [authentication]
    Content-Length: 0

  ]]></send>
  <recv response="401"/>
</scenario>
