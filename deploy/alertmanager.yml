# Example Alertmanager configuration for quorate.rules.yaml. It sends urgent alerts to Telegram and
# the rest by email. Replace the uppercase placeholders, the chat ID and the example.com addresses.
route:
  receiver: mailbox
  # Each cluster has its own job, so that a test cluster's alert can't pass for a Mainnet one.
  group_by: [alertname, job]
  group_wait: 10s
  group_interval: 1m
  repeat_interval: 12h
  routes:
    # These alerts mean that you are losing rewards or are about to.
    - matchers: ['severity="page"']
      receiver: phone
      # Notify again in case the first message goes unnoticed.
      repeat_interval: 30m

inhibit_rules:
  # Page once for an outage, with the alert that names its cause. The excepted alerts can last for days
  # with one baker, so they would hide another baker's outage.
  - source_matchers:
      - severity="page"
      - alertname!~"QuorateUrgentProblem|QuorateDeactivated|QuorateDenounced|QuorateOtherSigner|QuorateRival"
    target_matchers: [alertname="QuorateUrgentProblem"]
    equal: [job]

  # Suppress alerts that are only side effects of losing quorum.
  - source_matchers: [alertname="QuorateNoLeader"]
    target_matchers: ['alertname=~"QuorateNodeNotReady|QuorateNoNodeMayFail"']
    equal: [job]

receivers:
  - name: phone
    telegram_configs:
      # In Telegram, get a bot token from @BotFather and your chat ID from @userinfobot.
      - bot_token: BOT_TOKEN
        chat_id: 1234567
        parse_mode: ""
        message: &message |
          {{ range .Alerts }}{{ .Labels.job }}: {{ if eq .Status "resolved" }}Resolved: {{ end }}{{ .Annotations.summary }}
          {{ .Annotations.description }}
          {{ end }}

  - name: mailbox
    email_configs:
      - to: YOU@example.com
        from: quorate@example.com
        smarthost: mail.example.com:587
        auth_username: quorate@example.com
        auth_password: PASSWORD
        send_resolved: true
        headers:
          # The alerts of one email can have different summaries, so the first stands for them all.
          Subject: >-
            {{ .GroupLabels.job }}: {{ if eq .Status "resolved" }}Resolved: {{ (index .Alerts 0).Annotations.summary
            }}{{ else }}{{ (index .Alerts.Firing 0).Annotations.summary }}{{ end }}
        html: ""
        text: *message
