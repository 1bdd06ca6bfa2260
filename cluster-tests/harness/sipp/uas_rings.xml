<?xml version="1.0" encoding="UTF-8" ?>
<!-- A callee that rings until the call is canceled. -->
<scenario name="uas rings">
  <recv request="INVITE" rrs="true"/>
  <send><![CDATA[

      SIP/2.0 180 Ringing
      [last_Via:]
      [last_From:]
      [last_To:];tag=[pid]b[call_number]
      [last_Call-ID:]
      [last_CSeq:]
      Contact: <sip:callee@[local_ip]:[local_port];transport=[transport]>
      [last_Record-Route:]
      Content-Length: 0

    ]]></send>
  <recv request="CANCEL"/>
  <send><![CDATA[

      SIP/2.0 200 OK
      [last_Via:]
      [last_From:]
      [last_To:];tag=[pid]b[call_number]
      [last_Call-ID:]
      [last_CSeq:]
      Content-Length: 0

    ]]></send>
  <send retrans="500"><![CDATA[

      SIP/2.0 487 Request Terminated
      [last_Via:]
      [last_From:]
      [last_To:];tag=[pid]b[call_number]
      [last_Call-ID:]
      CSeq: 1 INVITE
      Content-Length: 0

    ]]></send>
  <!-- SIPp detects a retransmission only while it has sent a single response. -->
  <recv request="CANCEL" optional="true"/>
  <recv request="ACK"/>
  <timewait milliseconds="4000"/>
</scenario>
