<?xml version="1.0" encoding="UTF-8"?>
<!-- The log of the tests' clients. `kafka_suite.py` sets its level. -->
<Configuration>
  <Appenders>
    <Console name="err" target="SYSTEM_ERR">
      <PatternLayout pattern="%d{HH:mm:ss.SSS} %p %c{1} %m%ex{3}%n" />
    </Console>
  </Appenders>
  <Loggers>
    <Root level="INFO">
      <AppenderRef ref="err" level="${sys:suite.log}" />
    </Root>
  </Loggers>
</Configuration>
