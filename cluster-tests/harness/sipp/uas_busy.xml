<?xml version="1.0" encoding="UTF-8" ?>
<!-- A callee that responds with 486. -->
<scenario name="uas busy">
  <recv request="INVITE" rrs="true"/>
  <send retrans="500"><![CDATA[

      SIP/2.0 486 Busy Here
      [last_Via:]
      [last_From:]
      [last_To:];tag=[pid]b[call_number]
      [last_Call-ID:]
      [last_CSeq:]
      Content-Length: 0

    ]]></send>
  <recv request="ACK"/>
  <timewait milliseconds="4000"/>
</scenario>
