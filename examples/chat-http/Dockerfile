# The chat backend with its page. In the root of the repository:
#
#   docker build -f examples/chat-http/Dockerfile -t chat-backend .
#
# Other base images need a shell, and:
#   NODE_IMAGE    Node.js 20 or later, and npm
#   PYTHON_IMAGE  Python 3.10 or later as python3, with its module venv
ARG NODE_IMAGE=node:22-bookworm-slim
ARG PYTHON_IMAGE=python:3.13-slim-bookworm

FROM ${NODE_IMAGE} AS client
WORKDIR /client
COPY clients/js/package.json ./
RUN npm install --include=dev --ignore-scripts --no-audit --no-fund
COPY clients/js ./
RUN npm run build

FROM ${PYTHON_IMAGE}
WORKDIR /app
COPY examples/chat-http/requirements.txt ./
RUN python3 -m venv /venv && /venv/bin/pip install --no-cache-dir -r requirements.txt
COPY examples/chat-http/*.py ./
COPY examples/chat/web ./web/
COPY examples/chat-http/web ./web/
COPY --from=client /client/dist/ciqadamq-client.min.js ./web/
# Any uid may run the image, whatever the checkout's umask was. A new volume takes its mode from /data.
RUN chmod -R a+rX /app && install -d -m 1777 /data
ENV PATH=/venv/bin:$PATH
ENV PYTHONDONTWRITEBYTECODE=1
ENV CHAT_DATABASE=/data/chat.db
# The backend has no TLS, so a proxy must stand before it.
ENV CHAT_BEHIND_PROXY=true
USER 10001:10001
VOLUME /data
EXPOSE 3000
HEALTHCHECK --interval=10s --timeout=5s --start-period=30s \
    CMD ["python3", "-c", "import http.client as h; c = h.HTTPConnection('127.0.0.1', 3000); c.request('GET', '/health'); assert c.getresponse().status == 200"]
CMD ["python3", "/app/app.py", "--listen", "0.0.0.0:3000"]
