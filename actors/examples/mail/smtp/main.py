"""A provider that sends mail through an SMTP server, and passes incoming mail to the actor `desk`."""

import asyncio
import email.policy
import os
import smtplib
from email.message import EmailMessage
from email.utils import formatdate, make_msgid

from aiosmtpd.smtp import SMTP, Envelope, Session
from bindings import inbox, outbox
from weft_provider import CallError, Context, Err, run

DOMAIN = "example.com"


def connect() -> smtplib.SMTP:
    return smtplib.SMTP(os.environ["SMTP_SERVER"], local_hostname=DOMAIN, timeout=3)


class Outbox(outbox.Handler):
    def send(self, context: Context, message: outbox.Message) -> str:
        mail = EmailMessage()
        try:
            # EmailMessage rejects line breaks, so a caller cannot add headers.
            mail["From"], mail["To"], mail["Subject"] = message.sender, message.recipient, message.subject
        except ValueError as error:
            raise Err(str(error)) from None
        mail["Date"], mail["Message-ID"] = formatdate(), make_msgid(domain=DOMAIN)
        mail.set_content(message.text, cte="quoted-printable")
        try:
            with connect() as server:
                server.send_message(mail)
        except smtplib.SMTPRecipientsRefused:
            raise Err("the mail server rejected the recipient") from None
        return str(mail["Message-ID"])


class Receiver:
    def __init__(self, context: Context) -> None:
        self.desk = context.actor("desk")

    async def handle_DATA(self, server: SMTP, session: Session, envelope: Envelope) -> str:
        mail = email.message_from_bytes(envelope.original_content or b"", policy=email.policy.default)
        if mail.get_content_type() != "text/plain":
            return "554 Send plain text without attachments"
        subject = str(mail["Subject"] or "")
        message = inbox.Message(envelope.mail_from or "", ", ".join(envelope.rcpt_tos), subject, mail.get_content())
        try:
            await inbox.receive(self.desk, message)
        except (CallError, Err) as error:
            print(f"a mail was deferred: {error}")
            return "451 Try again later"
        # The mail is acknowledged only after the actor has handled it, so no mail is lost.
        return "250 OK"


async def listen(context: Context) -> None:
    def session() -> SMTP:
        return SMTP(Receiver(context), hostname=DOMAIN, data_size_limit=256 << 10)

    # During an update, the old and the new process listen at the same time.
    port = int(os.environ["LISTEN_PORT"])
    async with await asyncio.get_running_loop().create_server(session, "127.0.0.1", port, reuse_port=True):
        await context.stopping.wait()


run(Outbox(), check=lambda: connect().quit(), tasks=[listen])
